//! Operations, credentials and answers in the form in which they travel between nodes.

use crate::access::{Credential, TokenHash};
use crate::error::{internal, malformed};
use crate::limits::SUBMISSION_OPERATIONS_MAX;
use crate::operation::{Answered, Checked, Remarks, report_of};
use bytes::Bytes;
use std::borrow::Cow;
use std::net::IpAddr;
use std::slice::from_ref;
use std::sync::Arc;
use weir_admission::{
    Asker, DimensionName, Operation, Rules, ShardId, Stamp, SystemOperation, WorkerOperation,
};
use weir_net::tls::Presented;
use weir_proto::call::restrict_report;
use weir_proto::convert::{link, release, session};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::forwarded_credential::Connection;
use weir_proto::peer::v1::{CheckedOperation, ForwardedCredential};
use weir_proto::stored::{batch_format, decode_batch, encode_batch};
use weir_proto::v1::SessionAnswer;
use weir_raft::NodeId;

impl Checked {
    pub(in crate::region) fn write(&self) -> Result<CheckedOperation, WireError> {
        write_operations(from_ref(&self.operation), from_ref(&self.remarks))
    }

    /// Reads what a branch sends.
    ///
    /// # Errors
    /// `MALFORMED` unless it is one operation of a kind that branches send.
    pub(crate) fn read(message: &CheckedOperation) -> Result<Checked, WireError> {
        let operations = read_operations(message)?;
        match <[Operation; 1]>::try_from(operations) {
            Ok([operation]) if is_of_branch(&operation) => Ok(checked(0, operation, message)),
            Ok(_) | Err(_) => Err(bad_batch("must hold one operation of a branch")),
        }
    }

    /// Reads what a forwarding node sends.
    ///
    /// # Errors
    /// `MALFORMED` unless they are operations of a worker, and few enough for one submission.
    pub(crate) fn read_forwarded(message: &CheckedOperation) -> Result<Vec<Checked>, WireError> {
        let all = read_operations(message)?;
        let is_valid = (1..=SUBMISSION_OPERATIONS_MAX).contains(&all.len())
            && all.iter().all(|it| it.as_worker().is_some());
        if !is_valid {
            return Err(bad_batch("must hold one request of a worker"));
        }
        Ok(Vec::from_iter(
            (0..).zip(all).map(|(at, it)| checked(at, it, message)),
        ))
    }
}

fn is_of_branch(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Worker(_) | Operation::System(SystemOperation::Renew(_))
    )
}

/// The newest format of batches that every program with links reads.
const COMMON_FORMAT: Rules = Rules::V3;

/// The receiver may be older than this node, and this node's copy of the catalog may lag behind a raise. So what needs a
/// newer format is also sent in each older one, apart from a routed ask. There are `remarks` for each operation.
pub(super) fn write_operations(
    operations: &[Operation],
    remarks: &[Remarks],
) -> Result<CheckedOperation, WireError> {
    let mut message = CheckedOperation::default();
    for ((at, operation), remarks) in (0..).zip(operations).zip(remarks) {
        let unparsed = remarks.unparsed.as_deref().map(release::write_unparsed);
        if is_report(operation) {
            (message.unparsed_reports).extend(unparsed.map(|it| (at, it)));
            continue;
        }
        // Any other operation is the only one of its request.
        let throttled = remarks.throttled.as_ref().map(ToString::to_string);
        message.throttled_dimension = throttled.unwrap_or_default();
        message.unparsed = unparsed;
        message.with_remaining = remarks.with_remaining;
        message.address = match remarks.address {
            Some(IpAddr::V4(address)) => address.octets().to_vec().into(),
            Some(IpAddr::V6(address)) => address.octets().to_vec().into(),
            None => Bytes::new(),
        };
    }
    let mut operations = Cow::from(operations);
    if let [Operation::Worker(WorkerOperation::Admit(ask))] = &*operations
        && ask.asker != Asker::default()
    {
        // The receiver finds out by itself whether the caller is confined.
        message.sends_heartbeats = ask.asker.sends_heartbeats;
        let mut ask = ask.clone();
        ask.asker = Asker::default();
        operations = vec![(*ask).into()].into();
    }
    if operations.iter().any(is_routed) {
        // An older receiver finds no batch and refuses the message. Without its upstreams, the call would escape their limits.
        message.billed_batch = encode_batch(Stamp::ZERO, &operations).map_err(bad_batch)?;
        return Ok(message);
    }
    message.billed_batch = take_newer(&mut operations, Rules::V4)?;
    message.full_batch = take_newer(&mut operations, COMMON_FORMAT)?;
    message.batch = encode_batch(Stamp::ZERO, &operations).map_err(bad_batch)?;
    Ok(message)
}

/// If the operations need a newer format than `older`, returns their batch, and restricts them to that one.
fn take_newer(operations: &mut Cow<'_, [Operation]>, older: Rules) -> Result<Bytes, WireError> {
    if batch_format(operations) <= older {
        return Ok(Bytes::new());
    }
    let batch = encode_batch(Stamp::ZERO, operations).map_err(bad_batch)?;
    for operation in operations.to_mut() {
        if let Some(report) = report_of(operation) {
            restrict_report(report);
        }
        let restricted = operation.restrict_to(older);
        restricted.map_err(|_| bad_batch("must hold operations that every node knows"))?;
    }
    Ok(batch)
}

fn is_routed(operation: &Operation) -> bool {
    matches!(operation, Operation::Worker(WorkerOperation::Admit(ask)) if ask.routing.is_some())
}

fn is_report(operation: &Operation) -> bool {
    matches!(operation, Operation::Worker(WorkerOperation::Report(_)))
}

fn read_operations(message: &CheckedOperation) -> Result<Vec<Operation>, WireError> {
    let mut newer = [&message.billed_batch, &message.full_batch].into_iter();
    let newest = newer.find(|it| !it.is_empty()).unwrap_or(&message.batch);
    let (_, operations) = decode_batch(newest).map_err(bad_batch)?;
    Ok(operations)
}

/// The operation `at` this position of a message, with its remarks.
fn checked(at: u32, mut operation: Operation, message: &CheckedOperation) -> Checked {
    if let Operation::Worker(WorkerOperation::Admit(ask)) = &mut operation {
        ask.asker.sends_heartbeats = message.sends_heartbeats;
    }
    let v4 = <[u8; 4]>::try_from(&*message.address).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(&*message.address).map(IpAddr::from);
    let unparsed = if is_report(&operation) {
        message.unparsed_reports.get(&at)
    } else {
        message.unparsed.as_ref()
    };
    let unparsed = unparsed.cloned().and_then(release::read_unparsed);
    let remarks = Remarks {
        throttled: DimensionName::new(&message.throttled_dimension).ok(),
        address: v4.or(v6).ok(),
        unparsed: unparsed.map(Arc::new),
        with_remaining: message.with_remaining,
    };
    Checked { operation, remarks }
}

fn bad_batch(why: impl std::fmt::Display) -> WireError {
    WireError::new(Reason::Malformed, format!("operation.batch: {why}"))
}

pub(super) fn write_credential(credential: &Credential) -> ForwardedCredential {
    let token = credential.token().map(|it| it.as_bytes().to_vec());
    ForwardedCredential {
        token_sha256: token.unwrap_or_default().into(),
        connection: match credential.connection() {
            Presented::Plain => Some(Connection::Plain(true)),
            Presented::Anonymous => None,
            Presented::Client(name) => Some(Connection::Client(name.to_string())),
            Presented::Node(node) => Some(Connection::Node(node.0)),
        },
    }
}

/// Reverses [`write_credential`]. An empty message is the credential that proves least.
pub(crate) fn read_credential(message: ForwardedCredential) -> Result<Credential, WireError> {
    let token = TokenHash::from_bytes(&message.token_sha256);
    if token.is_none() && !message.token_sha256.is_empty() {
        return Err(malformed(
            "credential.token_sha256",
            "must be 32 bytes".into(),
        ));
    }
    let connection = match message.connection {
        Some(Connection::Plain(_)) => Presented::Plain,
        None => Presented::Anonymous,
        Some(Connection::Client(name)) => Presented::Client(name.into()),
        Some(Connection::Node(node)) => Presented::Node(NodeId(node)),
    };
    Ok(Credential::hashed(token, connection))
}

pub(crate) fn write_answer(answered: Answered) -> SessionAnswer {
    session::write_answer(0, answered)
}

/// Reads the answer to an operation in `shard`.
pub(in crate::region) fn read_answer(answer: SessionAnswer, shard: ShardId) -> Answered {
    link::read_answer(answer, shard).unwrap_or_else(|| Err(unreadable()))
}

pub(in crate::region) fn unreadable() -> WireError {
    internal("this node cannot read the answer of another")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::release_of;
    use weir_admission::{Amounts, Asker, CallOutcome, Principal, Response, Verdict};
    use weir_proto::call;
    use weir_proto::convert::{RequestContext, admit};
    use weir_proto::v1::{AdmitRequest, Grant, ProviderResponse, ReleaseRequest, UngatedCall};

    #[test]
    fn labels_reach_a_new_leader_and_do_not_stop_an_old_one() {
        let request = AdmitRequest {
            target: "api".into(),
            tenant: "acme".into(),
            priority: "p".into(),
            admission_id: "a".into(),
            attempt: 1,
            ask: 1,
            cost: [("requests".into(), 1)].into(),
            labels: [("model".into(), "large".into())].into(),
            ..AdmitRequest::default()
        };
        let context = RequestContext {
            principal: &Principal::new("worker").unwrap(),
            shards: 1,
            wakes: false,
        };
        let mut sent = [Operation::from(admit::read(request, context).unwrap())];
        let message = write_operations(&sent, &[]).unwrap();
        assert_eq!(read_operations(&message).unwrap(), sent);

        sent[0].restrict_to(Rules::V3).unwrap();
        assert_eq!(decode_batch(&message.batch).unwrap().1, sent);
        assert!(write_operations(&sent, &[]).unwrap().full_batch.is_empty());
    }

    #[test]
    fn a_promise_of_heartbeats_reaches_a_new_leader_and_its_ask_an_old_one() {
        let request = AdmitRequest {
            target: "api".into(),
            tenant: "acme".into(),
            priority: "p".into(),
            admission_id: "a".into(),
            attempt: 1,
            ask: 1,
            cost: [("requests".into(), 1)].into(),
            sends_heartbeats: true,
            ..AdmitRequest::default()
        };
        let context = RequestContext {
            principal: &Principal::new("worker").unwrap(),
            shards: 1,
            wakes: false,
        };
        let sent = [Operation::from(admit::read(request, context).unwrap())];
        let message = write_operations(&sent, &[]).unwrap();
        assert_eq!(Checked::read(&message).unwrap().operation, sent[0]);
        assert!(message.billed_batch.is_empty() && message.full_batch.is_empty());
        let old = decode_batch(&message.batch).unwrap().1;
        assert!(
            matches!(&old[..], [Operation::Worker(WorkerOperation::Admit(it))] if it.asker == Asker::default())
        );
    }

    #[test]
    fn a_routed_ask_reaches_a_new_leader_and_no_old_one() {
        let request = AdmitRequest {
            target: "api".into(),
            tenant: "acme".into(),
            priority: "p".into(),
            admission_id: "a".into(),
            attempt: 1,
            ask: 1,
            cost: [("requests".into(), 1)].into(),
            upstreams: vec!["east".into(), "west".into()],
            avoid: vec!["west".into()],
            affinity: 7,
            ..AdmitRequest::default()
        };
        let context = RequestContext {
            principal: &Principal::new("worker").unwrap(),
            shards: 1,
            wakes: false,
        };
        let sent = [Operation::from(admit::read(request, context).unwrap())];
        let message = write_operations(&sent, &[]).unwrap();
        assert_eq!(read_operations(&message).unwrap(), sent);
        assert!(message.full_batch.is_empty() && decode_batch(&message.batch).is_err());
    }

    #[test]
    fn a_response_reaches_a_new_leader_and_its_outcome_an_old_one() {
        let request = ReleaseRequest {
            target: "api".into(),
            grant: Some(Grant {
                shard: 0,
                index: 1,
                offset: 0,
            }),
            response: Some(ProviderResponse {
                status: 429,
                ..Default::default()
            }),
            ..ReleaseRequest::default()
        };
        let context = RequestContext {
            principal: &Principal::new("worker").unwrap(),
            shards: 1,
            wakes: false,
        };
        let checked = call::Release::from(request).check(&mut Default::default(), context);
        let (mut operation, unparsed) = checked.unwrap();
        let (release, unparsed) = (release_of(&mut operation).unwrap(), unparsed.unwrap());
        let parsed = Response {
            verdict: Verdict::Throttled,
            wait: 5,
            ..Response::default()
        };
        unparsed.complete(release, parsed, &Amounts::default());
        for address in ["10.0.0.1", "::1", "none"] {
            let remarks = Remarks {
                throttled: DimensionName::new("tokens").ok(),
                address: address.parse().ok(),
                unparsed: Some(Arc::new(unparsed.clone())),
                ..Remarks::default()
            };
            let message = write_operations(from_ref(&operation), from_ref(&remarks)).unwrap();
            let read = Checked::read(&message).unwrap();
            assert_eq!((&read.operation, read.remarks), (&operation, remarks));

            let mut old = decode_batch(&message.batch).unwrap().1;
            assert!(batch_format(&old) <= COMMON_FORMAT);
            let outcome = release_of(&mut old[0]).unwrap().outcome;
            assert_eq!(outcome, CallOutcome::Throttled { retry_after: 5 });
        }
    }

    #[test]
    fn a_whole_report_reaches_a_new_leader_and_its_upper_bound_an_old_one() {
        let tokens = |units| [("tokens".into(), units)].into();
        let running = UngatedCall {
            target: "api".into(),
            tenant: "acme".into(),
            priority: "p".into(),
            admission_id: "a".into(),
            attempt: 1,
            labels: [("model".into(), "large".into())].into(),
            cost: tokens(10),
            cost_max: tokens(500),
            running: true,
            ..UngatedCall::default()
        };
        let ended = UngatedCall {
            actual: tokens(42),
            response: Some(ProviderResponse::default()),
            running: false,
            ..running.clone()
        };
        let context = RequestContext {
            principal: &Principal::new("worker").unwrap(),
            shards: 1,
            wakes: false,
        };
        let check = |it: UngatedCall| call::UngatedCall::from(it).check(context).unwrap();
        let (sent, unparsed): (Vec<_>, Vec<_>) = [running, ended].map(check).into_iter().unzip();
        let remarks = Vec::from_iter(unparsed.into_iter().map(|it| Remarks {
            unparsed: it.map(Arc::new),
            ..Remarks::default()
        }));
        let message = write_operations(&sent, &remarks).unwrap();
        let read = Checked::read_forwarded(&message).unwrap().into_iter();
        let read: (Vec<_>, Vec<_>) = read.map(|it| (it.operation, it.remarks)).unzip();
        assert_eq!(read, (sent, remarks));

        for (batch, format) in [
            (&message.full_batch, Rules::V4),
            (&message.batch, Rules::V1),
        ] {
            let mut old = decode_batch(batch).unwrap().1;
            assert_eq!(batch_format(&old), format);
            let used = old.iter_mut().map(|it| &report_of(it).unwrap().actual);
            let used = used.flat_map(|it| it.iter().map(|(_, units)| units));
            assert_eq!(Vec::from_iter(used), [500, 42]);
        }
    }

    #[test]
    fn a_credential_arrives_as_it_was_presented() {
        use Presented::{Anonymous, Client, Node, Plain};
        for connection in [Plain, Anonymous, Client("worker".into()), Node(NodeId(7))] {
            for token in [None, Some(""), Some("weir_0123")] {
                let sent = Credential::new(token, connection.clone());
                let received = read_credential(write_credential(&sent)).unwrap();
                assert_eq!(received.token(), token.map(TokenHash::of).as_ref());
                assert_eq!(*received.connection(), connection);
            }
        }
    }
}
