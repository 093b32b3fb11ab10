//! Leaders tell their shards the wall time and keep the log alive, but only if fixed windows or slots need it.
//! They also take over the queues of their predecessors.

use crate::world::{World, admit, eventually, put, target};
use std::sync::Arc;
use std::time::Duration;
use weir_admission::limits::{TICK_EVERY, TTL_MIN, UNWAKES_PER_OPERATION_MAX};
use weir_admission::{
    AdminOperation, CalendarUnit, EnforcedBy, LimitName, Operation, ScopedKind, ScopedLimit, Stamp,
    State, WorkerOperation, ZoneName,
};
use weir_raft::{Clock, MonotonicClock, NodeId};

const HOUR: Duration = Duration::from_secs(3600);
/// 2030-01-01 at 12:00 UTC.
const NOON: Duration = Duration::from_secs(1_893_499_200);

/// A cluster whose wall clocks begin at these times.
async fn cluster(walls: [Duration; 3]) -> World {
    let mut world = World::unstarted(3, 1).await;
    for (node, wall) in world.members().into_iter().zip(walls) {
        set_wall(&mut world, node, wall);
    }
    world.start_all().await;
    world.upgraded(0).await;
    world
}

fn set_wall(world: &mut World, node: NodeId, wall: Duration) {
    let passed = MonotonicClock::new();
    world
        .walls
        .insert(node, Arc::new(move || wall + passed.now()));
}

fn put_with(name: &str, shape: impl FnOnce(&mut ScopedLimit)) -> Operation {
    let mut operation = put(name, 100);
    let Operation::Admin(AdminOperation::PutPolicy(put)) = &mut operation else {
        panic!("{operation:?}");
    };
    let dimension = put.policy.limits[0].dimension.clone();
    let mut limit = ScopedLimit::new(LimitName::new("scoped").unwrap(), dimension, 5);
    limit.enforced_by = EnforcedBy::Us;
    shape(&mut limit);
    put.policy.scoped_limits.push(limit);
    operation
}

fn put_daily(name: &str, zone: &str) -> Operation {
    put_with(name, |limit| {
        (limit.kind, limit.calendar) = (ScopedKind::Fixed, Some(CalendarUnit::Day));
        limit.zone = Some(ZoneName::new(zone).unwrap());
    })
}

/// Hours until a target's window resets, rounded up; `None` until that is known.
fn hours_left(world: &World, node: NodeId, name: &str) -> Option<u64> {
    let view = world
        .group(node, 0)
        .peek(|it| it.view(&target(name), it.now()))?;
    let left = Duration::from_micros(view.accounts.limits.first()?.resets_in?);
    Some(left.as_secs().div_ceil(HOUR.as_secs()))
}

async fn known_hours_left(world: &World, node: NodeId, name: &str) -> u64 {
    eventually("a calendar", async || hours_left(world, node, name)).await
}

#[tokio::test]
async fn a_new_window_follows_the_median_clock_whoever_leads() {
    let world = cluster([NOON + 5 * HOUR, NOON, NOON - 7 * HOUR]).await;
    for node in world.members() {
        eventually("the lead", async || {
            let leader = world.leader(0).await;
            world.group(leader, 0).transfer(node).await.ok()
        })
        .await;
        // Another zone each time, so that no earlier calendar has it.
        let zone = format!("Etc/GMT+{node}");
        world.commit(0, vec![put_daily(&zone, &zone)]).await;
        assert_eq!(known_hours_left(&world, node, &zone).await, 12 + node.0);
    }
}

#[tokio::test]
async fn a_new_leader_tells_the_time_at_once() {
    let mut world = cluster([NOON; 3]).await;
    world.commit(0, vec![put_daily("a", "UTC")]).await;
    let leader = world.leader(0).await;
    assert_eq!(known_hours_left(&world, leader, "a").await, 12);
    for node in world.members() {
        world.kill(node).await;
        set_wall(&mut world, node, NOON + 3 * HOUR);
    }
    world.start_all().await;
    let moved = async || (hours_left(&world, leader, "a")? == 9).then_some(());
    eventually("the new time", moved).await;
}

#[tokio::test]
async fn a_reset_that_has_become_due_during_downtime_is_made_at_once() {
    let mut world = cluster([NOON; 3]).await;
    world.commit(0, vec![put_daily("a", "UTC")]).await;
    let leader = world.leader(0).await;
    assert_eq!(known_hours_left(&world, leader, "a").await, 12);
    // The second reset comes long before half a day of cluster time has passed since the first.
    for (down_for, left) in [(15, 21), (43, 17)] {
        for node in world.members() {
            world.kill(node).await;
            set_wall(&mut world, node, NOON + down_for * HOUR);
        }
        world.start_all().await;
        let reset = async || (hours_left(&world, leader, "a")? == left).then_some(());
        eventually("the reset", reset).await;
    }
}

#[tokio::test]
async fn an_unknown_zone_or_a_silent_voter_stops_no_other_window() {
    let mut world = cluster([NOON; 3]).await;
    let leader = world.leader(0).await;
    world.kill(world.others(leader)[0]).await;
    let puts = vec![put_daily("a", "Mars/Olympus"), put_daily("b", "Asia/Tokyo")];
    world.commit(0, puts).await;
    assert_eq!(known_hours_left(&world, leader, "b").await, 3);
    assert_eq!(hours_left(&world, leader, "a"), None);
}

#[tokio::test]
async fn a_wrong_clock_beside_a_silent_voter_moves_no_window() {
    let mut world = cluster([NOON; 3]).await;
    world.commit(0, vec![put_daily("a", "UTC")]).await;
    let leader = world.leader(0).await;
    assert_eq!(known_hours_left(&world, leader, "a").await, 12);
    let others = world.others(leader);
    world.kill(others[0]).await;
    set_wall(&mut world, others[0], HOUR);
    world.start(others[0]).await;
    world.kill(others[1]).await;
    world.commit(0, vec![put_daily("b", "Asia/Tokyo")]).await;
    assert_eq!(known_hours_left(&world, leader, "b").await, 3);
    assert_eq!(hours_left(&world, leader, "a"), Some(12));
}

#[tokio::test]
async fn the_log_ticks_only_while_slots_are_held() {
    let world = cluster([NOON; 3]).await;
    let slots = put_with("a", |it| {
        (it.kind, it.ttl) = (ScopedKind::Slots, Some(TTL_MIN))
    });
    world.commit(0, vec![slots]).await;
    let group = world.group(world.leader(0).await, 0);
    let stamp = || group.peek(State::now).as_micros();
    let put_at = stamp();
    let is_silent = async || (group.now().as_micros() > put_at + 3 * TICK_EVERY / 2).then_some(());
    eventually("a silence", is_silent).await;
    assert_eq!(stamp(), put_at);

    let granted_at = world.commit(0, vec![admit("a", 1)]).await.stamp.as_micros();
    let ticked_at = eventually("a tick", async || {
        Some(stamp()).filter(|it| *it > granted_at)
    })
    .await;
    assert!(ticked_at >= granted_at + TICK_EVERY);
}

fn admit_with_wake(name: &str, id: u64) -> Operation {
    let mut operation = admit(name, id);
    let Operation::Worker(WorkerOperation::Admit(ask)) = &mut operation else {
        panic!("{operation:?}");
    };
    ask.wake = true;
    operation
}

#[tokio::test]
async fn a_new_leader_unwakes_all_callers_of_the_old_one_and_none_of_its_own() {
    let mut world = cluster([NOON; 3]).await;
    for name in ["a", "b", "c"] {
        world.commit(0, vec![put(name, 1), admit(name, 1)]).await;
    }
    let crowd = (2..).take(UNWAKES_PER_OPERATION_MAX + 1);
    let crowd = Vec::from_iter(crowd.map(|id| admit_with_wake("a", id)));
    for asks in crowd.chunks(256) {
        world.commit(0, asks.to_vec()).await;
    }
    world.commit(0, vec![admit_with_wake("b", 2)]).await;
    let first_with_wakes = |state: &State| Some(state.next_unwake(Stamp::MAX, None)?.target);
    let old = world.leader(0).await;
    assert_eq!(
        world.group(old, 0).peek(first_with_wakes),
        Some(target("a"))
    );

    world.kill(old).await;
    world.commit(0, vec![admit_with_wake("c", 2)]).await;
    let group = world.group(world.leader(0).await, 0);
    let only_its_own = async || (group.peek(first_with_wakes)? == target("c")).then_some(());
    eventually("the unwakes", only_its_own).await;
}
