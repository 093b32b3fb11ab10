//! How a node with an empty directory becomes a member.
//!
//! It asks twice. The first time nothing changes: it learns whether it may join, and what to write into its directory. The
//! second time it names that directory, so that the request can be repeated after any crash.
//!
//! A node that belongs to a cluster uses the same call to [ask](inquire) which cluster is at an address.

pub mod progress;

use crate::limits::{CATALOG_WITHIN, CONTACT_EVERY, CONTACT_WITHIN, INQUIRY_WITHIN, JOIN_WITHIN};
use crate::membership::catalog::{
    Audit, Catalog, CatalogError, CatalogHandle, MemberError, Profile,
};
use crate::transport::body;
use crate::transport::client::within;
use crate::transport::connection::endpoint;
use crate::transport::envelope::{ANY_NODE, BODY_VERSION, PeerIdentity};
use crate::{Config, Connector, DirectoryId, FeatureLevel, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Code, Status};
use weir_proto::address::is_same;
use weir_proto::peer::v1::Envelope;
use weir_proto::peer::v1::peer_service_client::PeerServiceClient;
use weir_proto::v1::StatusRequest;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::peer::join";

/// The sequence number of an inquiry. Older programs ignore it, and answer as to a first request to join.
const INQUIRY: u64 = 1;
/// The advice for an address that leads to the wrong port, or nowhere.
const NAME_A_PEER: &str = "--join takes the peer address of a running member, which `weir ctl member list` shows under PEERS";

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster does not let it in; asking again does not help.
    #[error("{address} refuses: {why}")]
    Refused {
        /// The member that was asked.
        address: String,
        /// The member's reason.
        why: String,
    },
    /// No member let the node in within [`JOIN_WITHIN`].
    #[error(
        "gave up after {} s; the last answer was from {address}: {why}; {NAME_A_PEER}",
        JOIN_WITHIN.as_secs()
    )]
    Timeout {
        /// The member that was asked last.
        address: String,
        /// The member's answer, or the error in reaching it.
        why: String,
    },
}

/// The body of the request. The envelope has the node's id and, the second time, its cluster and directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) profile: Profile,
    pub(crate) level_max: FeatureLevel,
}

/// A member's answer to a node that may join.
pub(crate) struct Accepted {
    /// See [`Identity::cluster_id`](crate::Identity::cluster_id).
    pub(crate) lineage: String,
    pub(crate) catalog: Catalog,
}

/// Asks the `members` in turn until one lets this node in. Without `me` it only asks whether it may.
pub(crate) async fn request(
    config: &Config,
    members: &[String],
    me: Option<&PeerIdentity>,
    connector: &Connector,
) -> Result<Accepted, JoinError> {
    let waiting = crate::membership::join::progress::Waiting::begin(members);
    // One list may serve all nodes. This one does not answer before it has joined.
    let Profile { client, peer, .. } = config.profile();
    let is_own = |address: &&String| is_same(address, &peer) || is_same(address, &client);
    let (own, members): (Vec<_>, Vec<_>) = members.iter().partition(is_own);
    if let (Some(&address), []) = (own.first(), &members[..]) {
        return Err(JoinError::Refused {
            address: address.clone(),
            why: format!(
                "it is this node's own address; {NAME_A_PEER}. To found a cluster, leave out --join"
            ),
        });
    }
    let deadline = Instant::now() + JOIN_WITHIN;
    let mut last = (String::new(), String::new());
    while Instant::now() < deadline {
        for &address in &members {
            let status = match within(CATALOG_WITHIN + CONTACT_WITHIN, async {
                call(address, join_request(config, me)?, connector).await
            })
            .await
            {
                Ok(accepted) => return Ok(accepted),
                Err(status) => status,
            };
            let (address, why) = (address.clone(), status.message().to_owned());
            if status.code() == Code::FailedPrecondition {
                return Err(JoinError::Refused { address, why });
            }
            if why != last.1 {
                tracing::info!(target: LOG, address, why, "waiting to join");
            }
            waiting.answered(&address, &why);
            last = (address, why);
        }
        sleep(CONTACT_EVERY).await;
    }
    Err(JoinError::Timeout {
        address: last.0,
        why: last.1,
    })
}

/// Which cluster the node at an address belongs to; `None` if it does not say, or its cluster has no quorum. Changes nothing.
pub(crate) async fn inquire(
    config: &Config,
    address: &str,
    connector: &Connector,
) -> Option<Accepted> {
    let inquiry = Envelope {
        sequence: INQUIRY,
        ..join_request(config, None).ok()?
    };
    let answer = within(INQUIRY_WITHIN, call(address, inquiry, connector)).await;
    answer.ok()
}

fn join_request(config: &Config, me: Option<&PeerIdentity>) -> Result<Envelope, Status> {
    let join_request = JoinRequest {
        profile: config.profile(),
        level_max: config.feature_level_max,
    };
    let body = body::encode(&join_request, 0)?;
    Ok(match me {
        Some(me) => me.envelope(ANY_NODE, 0, 0, body),
        None => Envelope {
            from: config.node.0,
            version: BODY_VERSION,
            body,
            ..Envelope::default()
        },
    })
}

/// Sends an envelope to a member's peer port, which is at the address or named there. `FailedPrecondition` is final.
async fn call(
    address: &str,
    envelope: Envelope,
    connector: &Connector,
) -> Result<Accepted, Status> {
    let dial = |address: &str| {
        endpoint(address)
            .map(|endpoint| connector(endpoint, None))
            .map_err(|error| Status::unavailable(error.to_string()))
    };
    let channel = dial(address)?;
    let mut answer = PeerServiceClient::new(channel.clone())
        .join(envelope.clone())
        .await;
    // A client port does not know the call. With access control it denies it before it finds that out.
    let is_denied =
        |status: &Status| [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code());
    let is_unknown = |status: &Status| status.code() == Code::Unimplemented;
    if answer
        .as_ref()
        .is_err_and(|it| is_unknown(it) || is_denied(it))
        && let Some(address) = peer_address(channel).await
    {
        answer = PeerServiceClient::new(dial(&address)?).join(envelope).await;
    }
    let answer = answer.map_err(|status| {
        if is_unknown(&status) {
            Status::failed_precondition(format!(
                "it is not the peer port of a node that knows feature level 3; {NAME_A_PEER}"
            ))
        } else if is_denied(&status) {
            let why = status.message();
            Status::failed_precondition(format!("{why}; if this is a client port: {NAME_A_PEER}"))
        } else {
            status
        }
    });
    let answer = answer?.into_inner();
    Ok(Accepted {
        catalog: body::decode(answer.version, &answer.body)?,
        lineage: answer.cluster_id,
    })
}

/// The peer address of the node whose client port this is: the port that operators know by heart.
async fn peer_address(channel: Channel) -> Option<String> {
    let status = ClusterServiceClient::new(channel)
        .status(StatusRequest { local: true })
        .await;
    let address = status.ok()?.into_inner().nodes.pop()?.peer_address;
    // Callers without a credential may be told less.
    (!address.is_empty()).then_some(address)
}

/// Answers a request to join.
pub(crate) async fn respond(
    me: &PeerIdentity,
    handle: &CatalogHandle,
    envelope: &Envelope,
) -> Result<Catalog, Status> {
    let JoinRequest { profile, level_max } = body::decode(envelope.version, &envelope.body)?;
    if envelope.sequence == INQUIRY && envelope.directory == 0 {
        return describe(handle).await;
    }
    profile
        .check_dialable()
        .map_err(Status::failed_precondition)?;
    let node = NodeId(envelope.from);
    let edit = |catalog: &mut Catalog, directory| {
        if level_max < catalog.level {
            return Err(Status::failed_precondition(format!(
                "the cluster has feature level {}, but this node allows only {level_max}; leave out \
                 cluster.feature_level_max, or upgrade its program",
                catalog.level
            )));
        }
        catalog
            .join(node, directory, &profile)
            .map_err(|error| refusal(&error, node))?;
        Ok(Some(Audit::by_node(
            node,
            format!("member join {node}"),
            String::new(),
            profile.to_string(),
        )))
    };
    let Some(directory) = DirectoryId::new(envelope.directory) else {
        let mut catalog = Catalog::clone(&*handle.read().await.map_err(failure)?);
        edit(&mut catalog, DirectoryId::FIRST)?;
        catalog.access.clear();
        return Ok(catalog);
    };
    me.check_cluster(envelope)?;
    let catalog = handle
        .update(|catalog| edit(catalog, directory))
        .await
        .map_err(failure)??;
    Ok(Catalog::clone(&catalog))
}

/// Answers an inquiry. A node that is left over from a cluster without a quorum grants nothing, and does not speak for it.
async fn describe(handle: &CatalogHandle) -> Result<Catalog, Status> {
    let catalog = match handle.get() {
        // A sole member is its own quorum, and need not wait for its election.
        Some(catalog) if catalog.joined().count() == 1 => catalog,
        Some(_) | None => handle.read().await.map_err(failure)?,
    };
    let mut catalog = Catalog::clone(&catalog);
    catalog.access.clear();
    Ok(catalog)
}

fn refusal(error: &MemberError, node: NodeId) -> Status {
    if let MemberError::AddressTaken(holder, _) = error {
        return Status::failed_precondition(format!(
            "{error}; if this node takes its place, run `weir ctl member replace {holder} {node}` and start it again, \
             otherwise give it addresses of its own"
        ));
    }
    // A node may be started before the operator's command has done its work.
    if matches!(error, MemberError::Leaving(_) | MemberError::NotInvited(_)) {
        return Status::unavailable(error.to_string());
    }
    Status::failed_precondition(error.to_string())
}

fn failure(error: CatalogError) -> Status {
    match error {
        CatalogError::Absent | CatalogError::Invalid(_) => {
            Status::failed_precondition(error.to_string())
        }
        CatalogError::NoQuorum | CatalogError::Unknown => Status::unavailable(error.to_string()),
    }
}
