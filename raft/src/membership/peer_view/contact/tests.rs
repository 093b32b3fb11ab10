use super::*;
use crate::FeatureLevel;
use proptest::collection::vec;
use proptest::prelude::*;

/// Rounds of gossip after which nothing earlier may show.
const ROUNDS: u32 = 12;

/// The end of this node's exchange, and whether the peer's arrives.
type Round = (Result<(), Miss>, bool);

fn status(accepts_leadership: bool) -> PeerStatus {
    PeerStatus {
        level_max: FeatureLevel::NEWEST,
        accepts_leadership,
        catalog_version: 1,
        founded: true,
    }
}

fn play(contact: &mut Contact, now: &mut Instant, (result, gossip_arrives): Round) {
    *now += GOSSIP_EVERY;
    if gossip_arrives || result.is_ok() {
        contact.reported(status(true), 1, *now);
    }
    if gossip_arrives {
        contact.received(*now);
    }
    contact.concluded(result, *now);
}

fn round() -> impl Strategy<Value = Round> {
    let misses = [Miss::Silent, Miss::OtherNode, Miss::Refused, Miss::Unusable];
    let results = Vec::from_iter(misses.map(Err).into_iter().chain([Ok(())]));
    (prop::sample::select(results), any::<bool>())
}

proptest! {
    #[test]
    fn after_any_past_only_the_present_shows(past in vec(round(), 0..30), present in round()) {
        let (mut contact, mut now) = (Contact::default(), Instant::now());
        past.into_iter().for_each(|round| play(&mut contact, &mut now, round));
        for _ in 0..ROUNDS {
            play(&mut contact, &mut now, present);
            prop_assert_eq!(contact.status().is_some(), present.0.is_ok());
            prop_assert_eq!(contact.refuses(), present.0 == Err(Miss::Refused));
        }
        let blocked = match present {
            (Ok(()), false) => Some(Direction::Inbound),
            (Err(miss), true) if miss != Miss::Refused => Some(Direction::Outbound),
            _ => None,
        };
        prop_assert_eq!(contact.blocked(), blocked);
        prop_assert_eq!(contact.is_up(GOSSIP_ARRIVES_WITHIN, now), present == (Ok(()), true));
    }

    #[test]
    fn a_restart_of_any_length_is_no_block(down in 0..3 * ROUNDS, gossips_first: bool) {
        let (mut contact, mut now) = (Contact::default(), Instant::now());
        let (up, silent) = ((Ok(()), true), Err(Miss::Silent));
        let starting = if gossips_first { (silent, true) } else { (Ok(()), false) };
        let phases = [(up, ROUNDS), ((silent, false), down), (starting, 1), (up, ROUNDS)];
        for (round, times) in phases {
            for _ in 0..times {
                play(&mut contact, &mut now, round);
                prop_assert_eq!(contact.blocked(), None);
            }
        }
    }
}

#[test]
fn a_peer_is_available_since_its_last_start_or_drain() {
    let (mut contact, start) = (Contact::default(), Instant::now());
    let steps = [
        ("first heard", true, 7, Some(0)),
        ("heard again", true, 7, Some(0)),
        ("drained", false, 7, None),
        ("undrained", true, 7, Some(3)),
        ("restarted between two messages", true, 8, Some(4)),
    ];
    for (step, (what, accepts, run, since)) in (0u32..).zip(steps) {
        contact.reported(status(accepts), run, start + GOSSIP_EVERY * step);
        let since = since.map(|step: u32| start + GOSSIP_EVERY * step);
        assert_eq!(contact.available_since(), since, "{what}");
    }
}
