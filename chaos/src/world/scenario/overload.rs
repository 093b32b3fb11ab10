//! The script for nodes that are short of processor time.

use super::{SECOND, at_leader};
use crate::world::stage::Stage;
use crate::world::{Fault, Plan};
use std::ops::Range;
use std::time::Duration;

/// When the crowd calls: for long enough that a silence could become an outage.
const CROWD: Range<Duration> = Duration::from_secs(6)..Duration::from_secs(14);
/// How long the nodes stay throttled after that, so that they have to recover without more processor time.
const THROTTLED_AFTER: Duration = Duration::from_secs(8);

pub(super) fn with_crowd(plan: &mut Plan) {
    plan.crowd = Some(CROWD);
}

pub(super) async fn throttle_around_crowd(stage: &Stage) -> Option<()> {
    let mut aim = at_leader(stage, SECOND).await?;
    aim.lasts = (CROWD.end + THROTTLED_AFTER).checked_sub(stage.now())?;
    Fault::Throttle.strike(stage, aim).await.then_some(())
}
