//! The values behind the stored fixtures of format 6. Existing values must never change; new ones may be added.

use crate::fixtures::{Fixture, batch};
use crate::fixtures_v5::batches_v5;
use weir_admission::{AdminOperation, Asker, Operation, Rules, SystemOperation, WorkerOperation};

/// Each new field and key, and all older fixtures in this format.
pub(crate) fn batches_v6() -> Vec<Fixture> {
    let older = || batches_v5().into_iter().flat_map(|batch| batch.operations);
    let upgrade = Operation::System(SystemOperation::Upgrade(Rules::V6));
    let asked = |is_confined| older().find_map(|it| with_asker(it, is_confined)).unwrap();
    let ask = asked(true);
    vec![
        batch("asker", 1, vec![ask.clone()]),
        batch(
            "put_overdraft",
            2,
            vec![older().find_map(with_overdraft).unwrap()],
        ),
        batch("older", 3, older().chain([upgrade, ask]).collect()),
        batch("asker_trusted", 4, vec![asked(false)]),
    ]
}

fn with_asker(operation: Operation, is_confined: bool) -> Option<Operation> {
    let Operation::Worker(WorkerOperation::Admit(mut ask)) = operation else {
        return None;
    };
    ask.asker = Asker {
        sends_heartbeats: true,
        is_confined,
    };
    Some((*ask).into())
}

fn with_overdraft(operation: Operation) -> Option<Operation> {
    let Operation::Admin(AdminOperation::PutPolicy(mut put)) = operation else {
        return None;
    };
    let credit = put
        .policy
        .scoped_limits
        .iter_mut()
        .find(|it| it.is_credit())?;
    (credit.overdraft, credit.estimate, credit.reserve_max) = (true, None, None);
    Some((*put).into())
}
