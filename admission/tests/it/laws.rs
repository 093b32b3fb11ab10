//! Properties that hold for every history, judged from the answers alone.

mod accounts;
mod cap;
mod checkpoint;
mod lapse;
mod loans;
mod no_effect;
mod replay;
mod restrict;
mod served;
mod settlements;
mod shares;
mod strict;
mod upgrade;

use weir_admission::{Extend, GrantId, Operation, Principal, TargetName};

/// An id that no grant has.
const UNKNOWN_GRANT: GrantId = GrantId {
    index: u64::MAX,
    offset: 0,
};

/// An operation without effect, except that its target is swept.
fn sweep(target: &TargetName) -> Operation {
    Operation::from(Extend {
        target: target.clone(),
        principal: Principal::new("fleet").unwrap(),
        grant: UNKNOWN_GRANT,
        sent_late: None,
    })
}
