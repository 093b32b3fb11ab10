//! Who leads after a leader's death, and when.

use crate::world::{World, put};
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test]
async fn a_dead_leader_is_replaced_without_an_election_timeout() {
    let mut world = World::unstarted(3, 1).await;
    // A silent leader would get the sum of both.
    world.config.timing.election_min_ms = 1_900;
    world.config.timing.election_max_ms = 2_000;
    world.start_all().await;
    world.commit(0, vec![put("a", 1)]).await;
    world.converge(0).await;
    let leader = world.leader(0).await;

    let killed = Instant::now();
    world.kill(leader).await;
    world.commit(0, vec![put("a", 2)]).await;
    let took = killed.elapsed();
    assert!(took < Duration::from_millis(3_500), "{took:?}");
}
