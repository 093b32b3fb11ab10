//! Many long polls wait on one node in little memory, and are served fairly.

use crate::rig::{exclusive, program};
use weir_chaos::load::long_polls::{LongPolls, WAVE};

const POLLS: usize = 2_000;
const POLL_BYTES_MAX: u64 = 20_000;

#[tokio::test]
async fn a_follower_holds_thousands_and_serves_them_fairly() {
    let _alone = exclusive().await;
    let mut polls = LongPolls::start(program(), false).await.unwrap();
    let bytes = polls.arrive(POLLS).await.unwrap();
    let served = polls.serve(200, 100).await.unwrap();
    println!("{bytes} bytes for each; {served:?}");
    assert!(bytes <= POLL_BYTES_MAX, "{bytes} bytes for each");
    assert!(served.fairness > 0.95, "{served:?}");
    assert!(served.displaced_max < WAVE, "{served:?}");
}
