//! Operations, credentials and answers in the form in which they travel between nodes.

use crate::access::{Credential, TokenHash};
use crate::error::{internal, malformed};
use crate::limits::SUBMISSION_OPERATIONS_MAX;
use crate::operation::{Answered, Checked, Remarks};
use std::net::IpAddr;
use std::sync::Arc;
use weir_admission::{DimensionName, Operation, Rules, ShardId, Stamp, SystemOperation};
use weir_net::tls::Presented;
use weir_proto::convert::{link, release, session};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::forwarded_credential::Connection;
use weir_proto::peer::v1::{CheckedOperation, ForwardedCredential};
use weir_proto::stored::{batch_format, decode_batch, encode_batch};
use weir_proto::v1::SessionAnswer;
use weir_raft::NodeId;

impl Checked {
    pub(in crate::region) fn write(&self) -> Result<CheckedOperation, WireError> {
        write_operations(std::slice::from_ref(&self.operation), &self.remarks)
    }

    /// Reads what a branch sends.
    ///
    /// # Errors
    /// `MALFORMED` unless it is one operation of a kind that branches send.
    pub(crate) fn read(message: &CheckedOperation) -> Result<Checked, WireError> {
        let operations = read_operations(message)?;
        match <[Operation; 1]>::try_from(operations) {
            Ok([operation]) if is_of_branch(&operation) => Ok(checked(operation, message)),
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
        Ok(all.into_iter().map(|it| checked(it, message)).collect())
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
/// newer format is sent in both.
pub(super) fn write_operations(
    operations: &[Operation],
    remarks: &Remarks,
) -> Result<CheckedOperation, WireError> {
    let throttled = remarks.throttled.as_ref();
    let address = match remarks.address {
        Some(IpAddr::V4(address)) => address.octets().to_vec(),
        Some(IpAddr::V6(address)) => address.octets().to_vec(),
        None => Vec::new(),
    };
    let mut message = CheckedOperation {
        batch: encode_batch(Stamp::ZERO, operations).map_err(bad_batch)?,
        throttled_dimension: throttled.map(ToString::to_string).unwrap_or_default(),
        address: address.into(),
        unparsed: remarks.unparsed.as_deref().map(release::write_unparsed),
        ..CheckedOperation::default()
    };
    if batch_format(operations) > COMMON_FORMAT {
        let mut plain = operations.to_vec();
        let restricted = plain
            .iter_mut()
            .try_for_each(|it| it.restrict_to(COMMON_FORMAT));
        restricted.map_err(|_| bad_batch("must hold operations that every node knows"))?;
        let plain = encode_batch(Stamp::ZERO, &plain).map_err(bad_batch)?;
        message.full_batch = std::mem::replace(&mut message.batch, plain);
    }
    Ok(message)
}

fn read_operations(message: &CheckedOperation) -> Result<Vec<Operation>, WireError> {
    let full = Some(&message.full_batch).filter(|it| !it.is_empty());
    let (_, operations) = decode_batch(full.unwrap_or(&message.batch)).map_err(bad_batch)?;
    Ok(operations)
}

fn checked(operation: Operation, message: &CheckedOperation) -> Checked {
    let v4 = <[u8; 4]>::try_from(&*message.address).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(&*message.address).map(IpAddr::from);
    let unparsed = message.unparsed.clone().and_then(release::read_unparsed);
    let remarks = Remarks {
        throttled: DimensionName::new(&message.throttled_dimension).ok(),
        address: v4.or(v6).ok(),
        unparsed: unparsed.map(Arc::new),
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
    use weir_admission::{Amounts, CallOutcome, Principal, Response, Verdict};
    use weir_proto::call;
    use weir_proto::convert::{RequestContext, admit};
    use weir_proto::v1::{AdmitRequest, Grant, ProviderResponse, ReleaseRequest};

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
        let message = write_operations(&sent, &Remarks::default()).unwrap();
        assert_eq!(read_operations(&message).unwrap(), sent);

        sent[0].restrict_to(Rules::V3).unwrap();
        assert_eq!(decode_batch(&message.batch).unwrap().1, sent);
        assert!(
            write_operations(&sent, &Remarks::default())
                .unwrap()
                .full_batch
                .is_empty()
        );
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
            };
            let message = write_operations(std::slice::from_ref(&operation), &remarks).unwrap();
            let read = Checked::read(&message).unwrap();
            assert_eq!((&read.operation, read.remarks), (&operation, remarks));

            let mut old = decode_batch(&message.batch).unwrap().1;
            assert!(batch_format(&old) <= COMMON_FORMAT);
            let outcome = release_of(&mut old[0]).unwrap().outcome;
            assert_eq!(outcome, CallOutcome::Throttled { retry_after: 5 });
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
