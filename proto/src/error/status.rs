//! Errors as gRPC statuses with `google.rpc` details.

use super::Reason;
use prost::Message;
use prost_types::Any;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tonic::Status;
use tonic_types::{BadRequest, ErrorInfo, FieldViolation, ResourceInfo, RetryInfo, StatusExt, pb};
use weir_admission::Violation;

/// Domain of the reasons in `google.rpc.ErrorInfo`.
pub const DOMAIN: &str = "weir.dev";

/// The encoded descriptors of the `google.rpc` messages that errors carry as details, for gRPC reflection.
pub const DETAILS_DESCRIPTOR_SET: &[u8] = pb::FILE_DESCRIPTOR_SET;

const LEADER_ID: &str = "leader_id";
const LEADER_ADDRESS: &str = "leader_address";
const VERSION: &str = "version";
/// The kind of resource that marks [`WireError::unconfirmed`].
const REFUSAL: &str = "refusal";

/// A failed request, with everything that its caller can use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", .reason.as_str())]
pub struct WireError {
    /// The reason, for programs.
    pub reason: Reason,
    /// One sentence, for humans.
    pub message: String,
    /// All invalid fields.
    pub violations: Vec<Violation>,
    /// The leader of the shard.
    pub leader: Option<Box<LeaderHint>>,
    /// How long to wait before retrying.
    pub retry_after: Option<Duration>,
    /// What the error refers to.
    pub resource: Option<Box<Resource>>,
    /// With [`Reason::VersionConflict`]: the current version, 0 if there is none.
    pub version: Option<u64>,
}

/// The leader of a shard, as far as the answering node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    /// Number of the node.
    pub node_id: u64,
    /// host:port of its client API.
    pub address: String,
}

/// What an error refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The kind of resource, such as `target`.
    pub kind: String,
    /// The resource's name.
    pub name: String,
}

impl WireError {
    /// An error without details.
    pub fn new(reason: Reason, message: impl Into<String>) -> WireError {
        WireError {
            reason,
            message: message.into(),
            violations: Vec::new(),
            leader: None,
            retry_after: None,
            resource: None,
            version: None,
        }
    }

    /// Another node leads the shard; it may be unknown.
    pub fn not_leader(leader: Option<LeaderHint>) -> WireError {
        let message = match &leader {
            Some(leader) => format!("node {} at {} leads", leader.node_id, leader.address),
            None => "another node leads, but it is not known which".into(),
        };
        WireError {
            leader: leader.map(Box::new),
            ..WireError::new(Reason::NotLeader, message)
        }
    }

    /// The target has no policy.
    pub fn target_unknown(target: &str) -> WireError {
        let message = format!("target {target:?} has no policy");
        let resource = Resource {
            kind: "target".into(),
            name: target.into(),
        };
        WireError {
            resource: Some(Box::new(resource)),
            ..WireError::new(Reason::TargetUnknown, message)
        }
    }

    /// "Not now" in place of this refusal of a caller, from a node whose access policy may be out of date. `name` is the
    /// target or tenant that was refused; empty if it was the credential or its role.
    pub fn unconfirmed(self, name: &str) -> WireError {
        let message = format!(
            "{}, unless that has just changed: this node cannot confirm its access policy",
            self.message
        );
        let resource = Resource {
            kind: REFUSAL.into(),
            name: name.into(),
        };
        WireError {
            resource: Some(Box::new(resource)),
            ..WireError::new(Reason::NoQuorum, message)
        }
    }

    /// The name given to [`WireError::unconfirmed`], if this is such an error.
    pub fn unconfirmed_name(&self) -> Option<&str> {
        let resource = self.resource.as_deref()?;
        (self.reason == Reason::NoQuorum && resource.kind == REFUSAL).then_some(&*resource.name)
    }

    /// Adds how long to wait before retrying.
    pub fn retry_after(self, pause: Duration) -> WireError {
        WireError {
            retry_after: Some(pause),
            ..self
        }
    }

    /// Converts to a gRPC status: the reason's code, the message, and `google.rpc` details.
    /// Equal errors give equal bytes.
    pub fn to_status(&self) -> Status {
        let mut details = Vec::new();
        if self.retry_after.is_some() {
            let retry = pb::RetryInfo::from(RetryInfo::new(self.retry_after));
            details.push(pack(RetryInfo::TYPE_URL, &retry));
        }
        details.push(pack(ErrorInfo::TYPE_URL, &self.info()));
        if !self.violations.is_empty() {
            let violations: Vec<_> = self.violations.iter().map(write_violation).collect();
            let bad = pb::BadRequest::from(BadRequest::new(violations));
            details.push(pack(BadRequest::TYPE_URL, &bad));
        }
        if let Some(Resource { kind, name }) = self.resource.as_deref() {
            let resource = pb::ResourceInfo::from(ResourceInfo::new(kind, name, "", ""));
            details.push(pack(ResourceInfo::TYPE_URL, &resource));
        }
        let code = self.reason.code();
        let status = pb::Status {
            code: code.into(),
            message: self.message.clone(),
            details,
        };
        Status::with_details(code, &self.message, status.encode_to_vec().into())
    }

    /// Reverses [`WireError::to_status`]. `None` if the status is not from Weir or this version does not know the
    /// reason; then only the gRPC code is usable.
    pub fn from_status(status: &Status) -> Option<WireError> {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN)?;
        let reason = Reason::from_name(&info.reason)?;
        let violations = details
            .bad_request()
            .map(|bad| bad.field_violations.as_slice());
        Some(WireError {
            reason,
            message: status.message().to_owned(),
            violations: violations
                .unwrap_or_default()
                .iter()
                .map(read_violation)
                .collect(),
            leader: read_leader(&info.metadata),
            retry_after: details.retry_info().and_then(|retry| retry.retry_delay),
            resource: details.resource_info().map(read_resource),
            version: info
                .metadata
                .get(VERSION)
                .and_then(|version| version.parse().ok()),
        })
    }

    fn info(&self) -> SortedErrorInfo {
        let mut metadata = BTreeMap::new();
        if let Some(leader) = &self.leader {
            metadata.insert(LEADER_ID.into(), leader.node_id.to_string());
            metadata.insert(LEADER_ADDRESS.into(), leader.address.clone());
        }
        if let Some(version) = self.version {
            metadata.insert(VERSION.into(), version.to_string());
        }
        SortedErrorInfo {
            reason: self.reason.as_str().into(),
            domain: DOMAIN.into(),
            metadata,
        }
    }
}

impl From<WireError> for Status {
    fn from(error: WireError) -> Status {
        error.to_status()
    }
}

/// `google.rpc.ErrorInfo`. The type in `tonic_types` encodes its metadata in hash order.
#[derive(Message)]
struct SortedErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    domain: String,
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: BTreeMap<String, String>,
}

fn pack(type_url: &str, detail: &impl Message) -> Any {
    Any {
        type_url: type_url.into(),
        value: detail.encode_to_vec(),
    }
}

fn write_violation(violation: &Violation) -> FieldViolation {
    FieldViolation::new(&violation.field, &violation.description)
}

fn read_violation(violation: &FieldViolation) -> Violation {
    Violation {
        field: violation.field.clone(),
        description: violation.description.clone(),
    }
}

fn read_resource(resource: &ResourceInfo) -> Box<Resource> {
    let kind = resource.resource_type.clone();
    Box::new(Resource {
        kind,
        name: resource.resource_name.clone(),
    })
}

fn read_leader(metadata: &HashMap<String, String>) -> Option<Box<LeaderHint>> {
    let node_id = metadata.get(LEADER_ID)?.parse().ok()?;
    let address = metadata.get(LEADER_ADDRESS)?.clone();
    Some(Box::new(LeaderHint { node_id, address }))
}
