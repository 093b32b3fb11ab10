//! The tracing spans of a request.

use crate::support::*;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tonic::Request;
use tonic::transport::Channel;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Metadata, Subscriber, subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::{LookupSpan, Registry};
use weir_admission::ShardId;
use weir_net::limits::CONNECTIONS_MAX;
use weir_node::config::{Config, HistoryConfig, LogConfig, LogFormat, Member, TraceConfig};
use weir_node::listen::{bind, tcp};
use weir_node::metrics::SpanMetrics;
use weir_node::server::{Parts, Server};
use weir_proto::v1 as wire;
use weir_proto::v1::admission_service_client::AdmissionServiceClient;
use weir_proto::v1::targets_service_client::TargetsServiceClient;
use weir_raft::{Host, NodeId, Retention};

/// A span: its parent, its fields as text, and whether it ended.
#[derive(Clone, Debug, Default)]
struct Seen {
    name: &'static str,
    parent: Option<usize>,
    fields: BTreeMap<&'static str, String>,
    ended: bool,
}

/// Records the spans of requests, in the order of their start.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<Seen>>>);

/// Index of a span in the list, since tracing reuses ids.
#[derive(Clone, Copy)]
struct SpanIndex(usize);

struct Fields<'a>(&'a mut BTreeMap<&'static str, String>);

impl Visit for Fields<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}

fn place<S: Subscriber + for<'a> LookupSpan<'a>>(context: &Context<'_, S>, id: &Id) -> usize {
    let span = context.span(id).unwrap();
    let SpanIndex(place) = *span.extensions().get().unwrap();
    place
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.target() == "weir_node::road"
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let span = context.span(id).unwrap();
        let mut seen = Seen {
            name: attributes.metadata().name(),
            parent: span.parent().map(|parent| place(&context, &parent.id())),
            ..Seen::default()
        };
        attributes.record(&mut Fields(&mut seen.fields));
        let mut spans = self.0.lock().unwrap();
        span.extensions_mut().insert(SpanIndex(spans.len()));
        spans.push(seen);
    }

    fn on_record(&self, id: &Id, record: &Record<'_>, context: Context<'_, S>) {
        let place = place(&context, id);
        record.record(&mut Fields(&mut self.0.lock().unwrap()[place].fields));
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let place = place(&context, &id);
        self.0.lock().unwrap()[place].ended = true;
    }
}

impl Recorder {
    /// The spans below the first `receive` of this kind, each with the name of its parent.
    fn path(&self, rpc: &str) -> Vec<(Seen, &'static str)> {
        let spans = self.0.lock().unwrap();
        let is = |seen: &Seen| seen.name == "receive" && seen.fields["rpc"] == rpc;
        let root = spans.iter().position(is).unwrap();
        let belongs = |mut place: usize| loop {
            if place == root {
                return true;
            }
            match spans[place].parent {
                Some(parent) => place = parent,
                None => return false,
            }
        };
        let own = (0..spans.len()).filter(|place| belongs(*place));
        own.map(|place| {
            let parent = spans[place].parent.map_or("", |parent| spans[parent].name);
            (spans[place].clone(), parent)
        })
        .collect()
    }
}

/// Must be kept alive during a test. tracing-core 0.1 caches per callsite whether it is enabled. While only one
/// subscriber exists, it asks the one of the thread that passes the callsite first, which may belong to another test;
/// with a second one it asks all.
fn second_subscriber() -> tracing::Dispatch {
    tracing::Dispatch::new(Registry::default())
}

/// Renews the cached decisions for callsites that another test passed earlier.
fn refresh_callsites() {
    tracing::callsite::rebuild_interest_cache();
}

/// Starts a node on this thread, so that a thread-local subscriber sees all spans, and returns its address.
async fn node(dir: &std::path::Path) -> (Server, String) {
    let listener = async || bind("port", "127.0.0.1:0", false).await.unwrap();
    let (client, peer) = (listener().await, listener().await);
    let member = Member {
        client: client.local_addr().unwrap().to_string(),
        peer: peer.local_addr().unwrap().to_string(),
        admin: "127.0.0.1:1".into(),
    };
    let options = options();
    let config = Config {
        node: NodeId(1),
        data_dir: dir.to_owned(),
        profiles_dir: None,
        cluster: "weir-road".into(),
        shards: 1,
        members: [(NodeId(1), member.clone())].into(),
        membership: weir_node::config::MembershipConfig::default(),
        listen: member.clone(),
        heartbeat_ms: options.timing.heartbeat_ms,
        election_min_ms: options.timing.election_min_ms,
        election_max_ms: options.timing.election_max_ms,
        threads: Default::default(),
        history: HistoryConfig::default(),
        replay: Default::default(),
        http: weir_node::config::HttpConfig::default(),
        log: LogConfig {
            format: LogFormat::Auto,
            filter: "info".into(),
        },
        trace: TraceConfig::default(),
        webhook: None,
        tls: None,
    };
    let server = Server::start(Parts {
        config,
        client: tcp(client),
        connections_max: CONNECTIONS_MAX,
        peer: tcp(peer),
        admin: None,
        host: Host::real(),
        retention: Retention::default(),
        spans: SpanMetrics::default(),
    })
    .await
    .unwrap();
    (server, member.client)
}

/// The spans of a unary call in order, each with its parent.
const ROAD: [(&str, &str); 5] = [
    ("receive", ""),
    ("batch", "receive"),
    ("propose", "receive"),
    ("apply", "propose"),
    ("answer", "receive"),
];

const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Applies the test policy, and returns a channel to the node.
async fn channel_with_target(address: &str) -> Channel {
    let put = wire::PutTargetRequest {
        target: TARGET.into(),
        policy: Some(policy()),
        expected_version: None,
        drop_credit: false,
    };
    let channel = channel_to(address);
    retry(async || {
        TargetsServiceClient::new(channel.clone())
            .put_target(put.clone())
            .await
    })
    .await;
    channel
}

fn check_spans(recorder: &Recorder, rpc: &str) {
    let path = recorder.path(rpc);
    let order: Vec<_> = path
        .iter()
        .map(|(seen, parent)| (seen.name, *parent))
        .collect();
    assert_eq!(order, ROAD, "{rpc}");
    assert!(path.iter().all(|(seen, _)| seen.ended), "{path:?}");
}

#[tokio::test]
async fn a_call_produces_its_spans_in_order() {
    let recorder = Recorder::default();
    let _second = second_subscriber();
    let _guard = subscriber::set_default(Registry::default().with(recorder.clone()));
    let dir = tempfile::tempdir().unwrap();
    let (server, address) = node(dir.path()).await;
    let channel = channel_with_target(&address).await;
    refresh_callsites();

    let mut request = Request::new(ask("job"));
    let metadata = request.metadata_mut();
    metadata.insert("traceparent", TRACEPARENT.parse().unwrap());
    let answer = AdmissionServiceClient::new(channel)
        .admit(request)
        .await
        .unwrap();
    let grant = admitted(answer.get_ref()).grant.unwrap();

    check_spans(&recorder, "admit");
    let path = recorder.path("admit");
    let field = |span: usize, name: &str| path[span].0.fields[name].clone();
    assert_eq!(field(0, "target"), TARGET);
    assert_eq!(field(0, "trace_id"), TRACEPARENT[3..35]);
    assert_eq!(field(0, "shard"), ShardId(0).0.to_string());
    assert_eq!(field(2, "shard"), ShardId(0).0.to_string());
    assert_eq!(field(2, "operations"), "1");
    assert_eq!(field(3, "index"), grant.index.to_string());
    drop(server);
}

#[tokio::test]
async fn every_kind_of_call_produces_all_spans() {
    let recorder = Recorder::default();
    let _second = second_subscriber();
    let _guard = subscriber::set_default(Registry::default().with(recorder.clone()));
    let dir = tempfile::tempdir().unwrap();
    let (server, address) = node(dir.path()).await;
    let mut client = AdmissionServiceClient::new(channel_with_target(&address).await);

    let answer = client.admit(ask("job")).await.unwrap();
    let grant = admitted(answer.get_ref()).grant.unwrap();
    let extend = wire::ExtendRequest {
        target: TARGET.into(),
        grant: Some(grant),
        sent_late_us: 0,
    };
    client.extend(extend).await.unwrap();
    client.release(release(grant)).await.unwrap();
    let cancel = wire::CancelRequest {
        target: TARGET.into(),
        tenant: "acme".into(),
        admission_id: "job".into(),
        attempt: 1,
        ask: 1,
    };
    client.cancel(cancel).await.unwrap();
    let ungated = wire::UngatedCall {
        target: TARGET.into(),
        tenant: "acme".into(),
        priority: "high".into(),
        admission_id: "other".into(),
        attempt: 1,
        ..wire::UngatedCall::default()
    };
    let calls = vec![ungated];
    client.report(wire::ReportRequest { calls }).await.unwrap();
    for rpc in ["extend", "release", "cancel", "report"] {
        check_spans(&recorder, rpc);
    }
    drop(server);
}
