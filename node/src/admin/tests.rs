//! Calls the methods as a frontend does, without gRPC.

use super::{Admin, Authorized};
use crate::access::{Caller, Credential, Method, TokenHash};
use crate::dev::{Cluster, ClusterOptions};
use crate::frontend::admin::{call, schema};
use crate::region::branch::Branches;
use crate::telemetry::metrics::{Metrics, SpanMetrics};
use futures::TryStreamExt;
use prost::Message;
use std::time::Duration;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use weir_admission::ShardId;
use weir_config::HistoryConfig;
use weir_history::History;
use weir_net::tls::Presented;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::change_access_request::Change;
use weir_proto::v1::{self as wire, Role};
use weir_raft::NodeId;

const NODE: NodeId = NodeId(1);

fn deletion(target: &str, expected_version: Option<u64>) -> wire::DeleteTargetRequest {
    wire::DeleteTargetRequest {
        target: target.into(),
        expected_version,
        drop_credit: false,
    }
}

/// A cluster of one node with access control on. The token of each principal is its name.
struct Node {
    admin: Admin,
    cluster: Cluster,
    _history: TempDir,
}

impl Node {
    async fn start() -> Node {
        let node = Node::start_open().await;
        node.add("root", Role::ClusterAdmin, "*").await;
        node.add("ci", Role::PolicyAdmin, "openai/*").await;
        node.add("watcher", Role::Observer, "*").await;
        node.add("worker", Role::Client, "*").await;
        node.change(Change::Enabled(true)).await;
        node
    }

    /// Without access control.
    async fn start_open() -> Node {
        let options = ClusterOptions {
            nodes: 1,
            shards: 1,
            ..ClusterOptions::default()
        };
        let cluster = Cluster::start(options).await.unwrap();
        cluster.ready(Duration::from_secs(40)).await.unwrap();
        let (shards, dir) = (cluster.shards(NODE).unwrap(), TempDir::new().unwrap());
        let (host, metrics) = (shards.groups().host(), Metrics::new(SpanMetrics::default()));
        let config = HistoryConfig::default();
        let history = History::start(dir.path().into(), config, host, metrics.history());
        let branches = Branches::new(shards, host, &metrics, &history, &CancellationToken::new());
        Node {
            admin: Admin::new(shards, &history, &branches),
            cluster,
            _history: dir,
        }
    }

    async fn add(&self, name: &str, role: Role, targets: &str) {
        let names = vec![targets.into()];
        let principal = wire::SetPrincipal {
            name: name.into(),
            roles: vec![role.into()],
            targets: Some(wire::NameList { names }),
            ..wire::SetPrincipal::default()
        };
        self.change(Change::SetPrincipal(principal)).await;
        let token = wire::AddToken {
            principal: name.into(),
            sha256: TokenHash::of(name).as_bytes().to_vec().into(),
            ..wire::AddToken::default()
        };
        self.change(Change::AddToken(token)).await;
    }

    /// Calls a method with the token of a principal.
    async fn ask<A: Message + Default>(
        &self,
        token: &str,
        method: Method,
        request: impl Message,
    ) -> Result<A, WireError> {
        let (request, patience) = (request.encode_to_vec().into(), Duration::from_secs(40));
        let answer = call(&self.admin, &caller(token), method, request, patience).await?;
        Ok(A::decode(answer).unwrap())
    }

    /// Like [`Node::ask`], without the answer.
    async fn tell(
        &self,
        token: &str,
        method: Method,
        request: impl Message,
    ) -> Result<(), WireError> {
        self.ask(token, method, request).await
    }

    async fn change(&self, change: Change) {
        let request = wire::ChangeAccessRequest {
            change: Some(change),
        };
        self.tell("root", Method::ChangeAccess, request)
            .await
            .unwrap();
    }

    /// `who`, `what`, `before` and `after` of the records about targets, oldest first.
    async fn trail(&self) -> Vec<[String; 4]> {
        let wire::ReadAuditResponse { records } =
            self.ask("root", Method::ReadAudit, ()).await.unwrap();
        let own = records.into_iter().filter(|it| it.what.contains("target"));
        let own = own.map(|it| [it.who, it.what, it.before, it.after]);
        own.rev().collect()
    }
}

/// A caller that no frontend has checked.
fn caller(token: &str) -> Caller {
    Caller::without_rights(Credential::new(Some(token), Presented::Plain)).unwrap()
}

fn put(target: &str, cap: u64) -> wire::PutTargetRequest {
    let file = format!(
        "[[target]]\nname = 'a'\n[[target.limit]]\nname = 'rps'\ndimension = 'requests'\ncap = {cap}\nper = '1s'\n\
         [[target.priority]]\nname = 'p'\nweight = 1\n"
    );
    wire::PutTargetRequest {
        target: target.into(),
        policy: Some(weir_policy::parse(&file).unwrap().remove(0).policy),
        expected_version: None,
        drop_credit: false,
    }
}

fn named(target: &str) -> wire::GetTargetRequest {
    wire::GetTargetRequest {
        target: target.into(),
    }
}

fn refusal<T>(result: Result<T, WireError>) -> Option<(Reason, String)> {
    result.err().map(|error| (error.reason, error.message))
}

#[tokio::test]
async fn changes_of_a_target_are_made_and_recorded() {
    let node = Node::start().await;
    let (ci, target) = ("ci", "openai/a");
    for (cap, version, changed) in [(5, 1, true), (5, 1, false), (7, 2, true)] {
        let answer = node.ask(ci, Method::PutTarget, put(target, cap)).await;
        let answer: wire::PutTargetResponse = answer.unwrap();
        assert_eq!((answer.version, answer.changed), (version, changed));
    }
    let got: wire::GetTargetResponse = node
        .ask(ci, Method::GetTarget, named(target))
        .await
        .unwrap();
    assert_eq!(got.target.unwrap().limits[0].cap, 7);
    let list = wire::ListVersionsRequest {
        target: target.into(),
    };
    let wire::ListVersionsResponse { versions } =
        node.ask(ci, Method::ListVersions, list).await.unwrap();
    assert_eq!(versions.len(), 2);
    let resume = wire::ResumeTargetRequest {
        target: target.into(),
    };
    let resumed = node.ask(ci, Method::ResumeTarget, resume).await;
    assert_eq!(resumed, Ok(wire::ResumeTargetResponse { held_for_us: 0 }));
    let delete = |version| node.tell(ci, Method::DeleteTarget, deletion(target, version));
    let conflict = delete(Some(1)).await;
    assert_eq!(conflict.unwrap_err().reason, Reason::VersionConflict);
    delete(None).await.unwrap();
    let gone = node.tell(ci, Method::GetTarget, named(target)).await;
    assert_eq!(gone.unwrap_err().reason, Reason::TargetUnknown);

    let trail = node.trail().await;
    let verbs = trail.iter().map(|[who, what, ..]| format!("{who}: {what}"));
    let expected = [
        ("done", "put"),
        ("done", "put"),
        ("done", "resume"),
        ("failed", "delete"),
        ("done", "delete"),
    ];
    let expected = expected.iter().flat_map(|(outcome, verb)| {
        ["begin", outcome].map(|step| format!("ci: {step} target {verb} {target}"))
    });
    assert_eq!(Vec::from_iter(verbs), Vec::from_iter(expected));
    assert_eq!(trail[3][2..], ["", "version = 2"]);
    assert_eq!(
        trail[4][2..],
        ["version = 2\nheld_for = 0us", "held_for = 0us"]
    );
}

#[tokio::test]
async fn every_method_refuses_a_lesser_role() {
    let node = Node::start().await;
    let needs = [
        (
            "worker",
            "observer",
            "Status ListTargets ListVersions PreviewTarget ReadLedger ListAdjustments ListTenants ReadOverview \
             ReadBudgets ListBriefVersions ReadHistory ReadTenantSums ReadSpend ExportSpend ListMembers ListGateways",
        ),
        (
            "watcher",
            "tenant-admin",
            "UpdateTenant TakeLedger AdjustTenant DeleteTenant ResetLimit CreateKey ListKeys RevokeKey",
        ),
        (
            "watcher",
            "policy-admin",
            "PutTarget PutTargets DeleteTarget ResumeTarget Replay",
        ),
        (
            "ci",
            "cluster-admin",
            "Transfer Drain Undrain AddMember RemoveMember ReplaceMember SetPlacement SetHome Upgrade GetAccess \
             ChangeAccess ReadAudit Backup",
        ),
        ("root", "client", "LookUpKey ReportGateway"),
    ];
    for (name, role, methods) in needs {
        let message = format!("principal {name:?} lacks the role {role}");
        for wanted in methods.split(' ') {
            let mut services = schema().services();
            let method = services.find_map(|it| Method::named(&format!("{}/{wanted}", it.name())));
            let method = method.unwrap();
            let refused = if method == Method::Backup {
                refusal(Authorized::check(&node.admin, &caller(name), method))
            } else {
                refusal(node.tell(name, method, ()).await)
            };
            assert_eq!(
                refused,
                Some((Reason::Forbidden, message.clone())),
                "{wanted}"
            );
        }
    }
    assert_eq!(node.trail().await, [[""; 4]; 0]);
}

#[tokio::test]
async fn a_caller_is_confined_to_its_targets_and_to_the_life_of_its_token() {
    let node = Node::start().await;
    let message = r#"principal "ci" may not use target "other""#;
    let forbidden = Some((Reason::Forbidden, message.to_owned()));
    let put_other = node.tell("ci", Method::PutTarget, put("other", 1)).await;
    assert_eq!(refusal(put_other), forbidden);
    let get_other = node.tell("ci", Method::GetTarget, named("other")).await;
    assert_eq!(refusal(get_other), forbidden);

    let who: wire::WhoAmIResponse = node.ask("ci", Method::WhoAmI, ()).await.unwrap();
    assert_eq!(who.principal.unwrap().name, "ci");
    let revoke = Change::RevokeToken(TokenHash::of("ci").id());
    node.change(revoke).await;
    let errors = [
        node.tell("ci", Method::WhoAmI, ()).await,
        node.tell("ci", Method::GetTarget, named("openai/a")).await,
        node.tell("ci", Method::Explain, ()).await,
    ];
    assert_eq!(
        errors.map(|it| it.unwrap_err().reason),
        [Reason::Unauthenticated; 3]
    );
    // Without TLS, anyone may read the routes.
    let routes: wire::RoutesResponse = node.ask("ci", Method::Routes, ()).await.unwrap();
    assert_eq!(routes.shards, 1);
}

#[tokio::test]
async fn the_parts_of_a_backup_make_a_whole_file() {
    let node = Node::start().await;
    let admin = &node.admin;
    let root = || Authorized::check(admin, &caller("root"), Method::Backup).unwrap();
    let head = admin.backup_head(root()).await.unwrap();
    let mut chunks: Vec<_> = head.try_collect().await.unwrap();
    let shard = admin.backup_shard(root(), ShardId(0)).await.unwrap();
    chunks.extend(shard.try_collect::<Vec<_>>().await.unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, chunks.concat()).unwrap();
    weir_raft::backup::BackupFile::open(&weir_raft::disk::RealDisk, file.path()).unwrap();

    let beyond = refusal(admin.backup_shard(root(), ShardId(1)).await);
    let message = "shard must be below 1, is 1".to_owned();
    assert_eq!(beyond, Some((Reason::Malformed, message)));
}

#[tokio::test]
async fn each_put_of_a_batch_has_its_own_result_and_records() {
    let node = Node::start().await;
    let stale = wire::PutTargetRequest {
        expected_version: Some(4),
        ..put("openai/b", 1)
    };
    let puts = vec![put("openai/a", 1), stale, put("other", 1)];
    let batch = node.ask("ci", Method::PutTargets, wire::PutTargetsRequest { puts });
    let wire::PutTargetsResponse { results } = batch.await.unwrap();
    let reason = |error| WireError::from_session(error).unwrap().reason;
    let reasons = Vec::from_iter(results.into_iter().map(|it| it.error.map(reason)));
    let expected = [None, Some(Reason::VersionConflict), Some(Reason::Forbidden)];
    assert_eq!(reasons, expected);
    let mut records = Vec::from_iter(node.trail().await.into_iter().map(|[_, what, ..]| what));
    records.sort();
    let expected = [
        "begin target put openai/a",
        "begin target put openai/b",
        "done target put openai/a",
        "failed target put openai/b",
    ];
    assert_eq!(records, expected);

    let puts = vec![put("openai/a", 2); weir_proto::limits::PUTS_MAX + 1];
    let refused = node.tell("ci", Method::PutTargets, wire::PutTargetsRequest { puts });
    assert_eq!(refused.await.unwrap_err().reason, Reason::Malformed);
}

#[tokio::test]
async fn a_removed_node_does_not_call_the_members_silent() {
    let (mut node, anyone) = (Node::start_open().await, "anyone");
    node.cluster.add(|_| {}).await.unwrap();
    node.cluster.settled(Duration::from_secs(40)).await.unwrap();
    let removal = wire::RemoveMemberRequest {
        node_id: NODE.0,
        force: false,
    };
    node.tell(anyone, Method::RemoveMember, removal)
        .await
        .unwrap();
    let removed = tokio::time::timeout(Duration::from_secs(40), node.admin.groups().removed());
    removed.await.unwrap();
    let listed = node.tell(anyone, Method::ListMembers, ()).await;
    assert_eq!(listed.unwrap_err().reason, Reason::Stopping);
}
