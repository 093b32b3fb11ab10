//! Who may do what. `docs/operate/access.md` is the operator's manual.
//!
//! The access policy (`policy.rs`) lists the principals, each with its credentials, its roles, and the targets and tenants
//! that it may use (`rights.rs`). It is stored in the catalog (`stored.rs`), of which every node has a durable copy. So a
//! node decides by itself, with or without a quorum, and a request costs no round trip.
//!
//! # How a request is judged
//!
//! 1. A frontend makes a [`Credential`] of the bearer token and the connection's certificate. Only the hash of a token is
//!    kept.
//! 2. The verifier (`verifier.rs`) finds the principal, and checks that it has a role that the method needs (`need.rs`,
//!    `method.rs`). The result is a [`Caller`]. For gRPC, a layer does this before the message is read (`grpc/`); other
//!    frontends call [`Handler::authenticate`](crate::request::Handler::authenticate).
//! 3. Once the request is decoded, the caller is confined to its targets and tenants (`caller.rs`).
//!
//! A session or a long poll is verified when it begins and again whenever the catalog changes or its token expires, so a revocation
//! or an expiry reaches both. `keys/` has the tokens that are meant for gateways and open nothing here.
//! `isolation/` keeps the principal of one tenant from seeing or stopping the others.
//!
//! # A copy may be out of date
//!
//! A copy that lets a caller in is good enough, since nodes must serve without a quorum. A refusal is different: clients
//! take it as final, and the copy may lack a token that was added a moment ago. So before a node refuses, it tries to read
//! the newest catalog (`authenticate.rs`, `freshness.rs`). If it cannot, it answers "not now" instead.
//!
//! # Changes
//!
//! `admin/` applies an operator's change to the newest policy, refuses one that would lock its author out, and
//! describes the result for the API and the audit trail. If all admins have lost their credentials, `rescue.rs` is the way
//! back in. While access control is off, everyone may do everything, and all calls belong to the principal `anonymous`.

mod admin;
mod authenticate;
mod caller;
mod credential;
mod freshness;
pub(crate) mod grpc;
mod isolation;
mod keys;
mod method;
mod need;
mod policy;
mod rescue;
mod rights;
mod stored;
#[cfg(test)]
mod tests;
mod token;
mod verifier;

pub use self::admin::expiry::{months_slip, parse_expiry};
pub use self::caller::Caller;
pub use self::credential::Credential;
pub use self::rescue::{RESCUE_FILE, RESCUE_PRINCIPAL};
pub use self::token::{TokenHash, draw_token};

pub(crate) use self::admin::warnings::of_policy as confinement_warning;
pub(crate) use self::caller::UNNAMED_PRIORITY;
pub(crate) use self::grpc::layer::AccessLayer;
pub(crate) use self::isolation::{Denials, Isolation, Share, Shares};
pub(crate) use self::method::Method;
pub(crate) use self::stored::with_former_cluster;

use self::freshness::Freshness;
use self::policy::Policy;
use self::verifier::Verifier;
use crate::error::catalog_error;
use crate::limits::{EXPIRY_CHECK_EVERY, REVOKED_TOKENS_MAX};
use bytes::Bytes;
use futures::{Stream, stream};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

use weir_proto::error::{Reason, WireError};
use weir_raft::Groups;
use weir_raft::catalog::{Audit, Catalog};

/// The access policy, as one node knows it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Access {
    groups: Groups,
    decoded: Arc<Mutex<Decoded>>,
    freshness: Freshness,
    denials: Denials,
}

/// The policy in one version of the catalog.
struct Decoded {
    version: u64,
    bytes: Bytes,
    verifier: Arc<Verifier>,
    /// Tokens of the earlier versions that this process has decoded, the oldest first.
    revoked: VecDeque<TokenHash>,
}

impl Access {
    pub(crate) fn new(groups: Groups) -> Access {
        let decoded = Arc::new(Mutex::new(Decoded {
            version: 0,
            bytes: Bytes::new(),
            verifier: Verifier::new(Policy::default(), groups.host().wall.clone()).into(),
            revoked: VecDeque::new(),
        }));
        Access {
            freshness: Freshness::new(groups.clone()),
            denials: Denials::new(),
            groups,
            decoded,
        }
    }

    /// The policy in this node's catalog. It is decoded on demand: a task that did so could lag behind.
    fn verifier(&self) -> Arc<Verifier> {
        let mut decoded = self.decoded.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(catalog) = self.groups.catalog().get()
            && catalog.version != decoded.version
        {
            let isolates = catalog.level.rules().isolates_tenants();
            if catalog.access != decoded.bytes || isolates != decoded.verifier.isolates {
                let policy = stored::decode(&catalog.access);
                let newer = Arc::new(decoded.verifier.successor(policy, isolates));
                let older = std::mem::replace(&mut decoded.verifier, newer.clone());
                decoded.revoked.extend(older.tokens_unknown_to(&newer));
                let surplus = decoded.revoked.len().saturating_sub(REVOKED_TOKENS_MAX);
                decoded.revoked.drain(..surplus);
                decoded.bytes = catalog.access.clone();
            }
            decoded.version = catalog.version;
        }
        decoded.verifier.clone()
    }

    /// The requests of workers that this node has lately denied.
    pub(crate) fn denials(&self) -> &Denials {
        &self.denials
    }

    /// True if access control is on.
    pub(crate) fn is_on(&self) -> bool {
        self.verifier().policy.enabled
    }

    /// The token that only the nodes know, which is empty until there is a principal, and whether access control is on.
    pub(crate) fn secret(&self) -> (String, bool) {
        let policy = &self.verifier().policy;
        (policy.node_token.clone(), policy.enabled)
    }

    /// The ids of the clusters from which this one was restored, the oldest first.
    pub(crate) fn former_clusters(&self) -> Vec<String> {
        self.verifier().policy.former_clusters.clone()
    }

    /// True if this node has seen the token revoked. Its refusal is then final: a newer catalog has it again only if an admin
    /// adds the same token on purpose.
    fn has_revoked(&self, token: &TokenHash) -> bool {
        let decoded = self.decoded.lock().unwrap_or_else(PoisonError::into_inner);
        decoded.revoked.contains(token)
    }

    /// A worker as a caller, or its refusal: as of now, after every change of the catalog, and when its token expires.
    pub(crate) fn follow(
        &self,
        caller: &Caller,
    ) -> impl Stream<Item = Result<Caller, WireError>> + use<> {
        let mut catalog = self.groups.catalog().watch();
        catalog.mark_changed();
        let state = (catalog, self.clone(), caller.clone(), None::<Duration>);
        stream::unfold(state, |(mut catalog, access, first, left)| async move {
            let changed = match left {
                Some(left) => timeout(left, catalog.changed()).await.unwrap_or(Ok(())),
                None => catalog.changed().await,
            };
            changed.ok()?;
            let verifier = access.verifier();
            // This comes before the verdict, so that an expiry between the two is not missed.
            let left = verifier.time_left(&first.credential);
            let left = left.map(|it| it.min(EXPIRY_CHECK_EVERY));
            // A refusal is by a newer version than the one that let the worker in, so it needs no confirmation.
            let verified = verifier.verify(first.credential.clone(), need::CLIENT);
            let freshness = first.freshness.clone();
            let caller = verified.map(|caller| Caller {
                freshness,
                ..caller
            });
            Some((caller, (catalog, access, first, left)))
        })
    }

    /// Replaces the policy by what `edit` makes of the newest one and the time in seconds since 1970. Returns a version of
    /// the catalog that has the result, and whether anything changed.
    async fn update(
        &self,
        mut edit: impl FnMut(&Policy, u64) -> Result<(Policy, Audit), WireError>,
    ) -> Result<(u64, bool), WireError> {
        let host = self.groups.host();
        let mut recorded = None;
        let edit = |catalog: &mut Catalog| {
            let policy = stored::decode(&catalog.access);
            let (mut next, audit) = edit(&policy, (host.wall)().as_secs())?;
            if next.needs_level_5() && !catalog.level.rules().isolates_tenants() {
                let message = "keys, expiries, trusted, priorities and the roles tenant-admin and caller need feature level 5; \
                               run `weir ctl upgrade` first";
                return Err(WireError::new(Reason::RulesTooOld, message));
            }
            recorded = (next != policy).then_some(audit);
            if recorded.is_some() {
                if next.node_token.is_empty() {
                    next.node_token = draw_token(&host.random);
                }
                catalog.access = stored::encode(&next).into();
            }
            Ok::<_, WireError>(recorded.clone())
        };
        let updated = self.groups.catalog().update(edit).await;
        let version = updated.map_err(catalog_error)??.version;
        if let Some(Audit { who, what, .. }) = &recorded {
            tracing::info!(principal = who, what, "access changed");
        }
        Ok((version, recorded.is_some()))
    }
}
