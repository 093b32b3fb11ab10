//! Callers that wait in a session are woken when something else than time has ended their wait.

use super::*;
use crate::session::decision;
use crate::session::raw::Raw;
use weir_client::TenantUpdate;
use weir_proto::v1::session_operation::Operation;
use weir_proto::v1::session_response::Message;

const ONE: &[(&str, u64)] = &[("requests", 1)];

/// Lets one call use up the `limit`, has another wait, and runs `event`. Returns what the other is told after its wake.
async fn after_wake(limit: &str, event: impl AsyncFnOnce(&Gate, wire::Admitted)) -> Decision {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, &format!("{HIGH}\n{limit}")).await;
    let first = gate.admitted(&mut gate.call("first", "acme", ONE)).await;
    let mut session = Raw::connect(&cluster, leader(&cluster)).await;
    let waits = |ask| {
        vec![Operation::Admit(wire::AdmitRequest {
            ask,
            wake: true,
            ..gate.call("waits", "acme", ONE)
        })]
    };
    let sequence = session.ask(waits(1)).await;
    let answers = session.answers(1).await;
    assert!(
        matches!(decision(&answers[&sequence]), Decision::Deferred(_)),
        "{answers:?}"
    );
    event(&gate, first).await;
    let message = session.receive().await;
    assert!(
        matches!(&message, Some(Message::Frame(it)) if it.wakes.len() == 1),
        "{message:?}"
    );
    let sequence = session.ask(waits(2)).await;
    let told = decision(&session.answers(1).await[&sequence]).clone();
    drop(session);
    cluster.shutdown().await;
    told
}

#[tokio::test]
async fn a_shed_caller_is_woken_and_told_so() {
    let limit = "queue_max = 1\nwhen_full = 'drop_oldest'\n\
        limit = [{ dimension = 'requests', cap = 1, per = '1h', burst = '1h', enforced_by = 'us' }]";
    let told = after_wake(limit, async |gate, _| {
        gate.deferred(&mut gate.call("newer", "acme", ONE)).await;
    });
    let told = told.await;
    let is_shed = |it: &wire::Rejected| it.cause() == wire::QueueFullCause::Shed;
    assert!(
        matches!(&told, Decision::Rejected(it) if is_shed(it)),
        "{told:?}"
    );
}

#[tokio::test]
async fn a_release_wakes_the_next_caller_for_its_slot() {
    let limit = "limit = [{ dimension = 'requests', kind = 'slots', cap = 1, ttl = '5m' }]";
    let told = after_wake(limit, async |gate, first| {
        gate.release(&first, &[]).await;
    });
    let told = told.await;
    assert!(matches!(told, Decision::Admitted(_)), "{told:?}");
}

#[tokio::test]
async fn a_payment_wakes_the_blocked_calls_of_its_tenant() {
    let limit = "limit = [{ each = 'tenant', dimension = 'requests', kind = 'fixed', cap = 1, per = '31d' }]";
    let update = TenantUpdate::new(TARGET, "acme");
    for update in [update.clone().reset_all(), update.cap("requests", 2)] {
        let told = after_wake(limit, async |gate, _| {
            gate.client.update_tenant(update).await.unwrap();
        });
        let told = told.await;
        assert!(matches!(told, Decision::Admitted(_)), "{told:?}");
    }
}
