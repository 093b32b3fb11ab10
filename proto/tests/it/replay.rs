//! Logs that were written under older rules replay to the states that they gave then.
//!
//! `fixtures/logs_v1.bin` holds random histories with every kind of operation. Each is the sum of the state's digests
//! after every entry (16 bytes), the number of entries (2), and each entry behind its length (2), all little-endian.
//! The digests are those of the last release that had only these rules: the file is never written anew.

use bytes::Buf;
use weir_admission::{Rules, State};
use weir_proto::stored::decode_batch;

#[test]
fn logs_of_rules_1_give_the_same_states_as_ever() {
    let mut rest = include_bytes!("../fixtures/logs_v1.bin").as_slice();
    assert!(rest.has_remaining());
    while rest.has_remaining() {
        let (mut state, mut digests) = (State::with_rules(Rules::V1), 0u128);
        let frozen = rest.get_u128_le();
        for index in 1..=rest.get_u16_le() {
            let length = rest.get_u16_le().into();
            let (stamp, batch) = decode_batch(&rest.copy_to_bytes(length)).unwrap();
            state.apply(index.into(), stamp, &batch);
            digests = digests.wrapping_add(state.digest());
        }
        assert_eq!(digests, frozen, "{} bytes before the end", rest.len());
    }
}
