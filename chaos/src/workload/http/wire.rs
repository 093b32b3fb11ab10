//! HTTP/1.1 from one host to any node, as through a load balancer. Every request and answer is recorded.

use crate::sim::connect;
use crate::workload::record::HttpReply;
use crate::workload::scene::Scene;
use data_encoding::BASE64URL_NOPAD;
use prost::Message;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use turmoil::net::TcpStream;
use weir_client::limits::RETRY_MAX;
use weir_kit::history::GrantName;
use weir_kit::http::Connection;
use weir_proto::v1;

/// How long a caller that knows other nodes waits for a connection, or for an answer that is due.
pub(super) const PATIENCE: Duration = Duration::from_millis(1_200);
/// Bytes of the signature at the end of a grant.
const SIGNATURE_BYTES: usize = 16;

pub(super) struct Wire {
    pub(super) scene: Rc<Scene>,
    /// A connection that is kept alive, by node.
    idle: RefCell<BTreeMap<usize, Connection<TcpStream>>>,
    /// Nodes that took no connection after the faults were over, such as those that have left the cluster.
    unreachable: RefCell<BTreeSet<usize>>,
}

impl Wire {
    pub(super) fn new(scene: Rc<Scene>) -> Rc<Wire> {
        Rc::new(Wire {
            scene,
            idle: RefCell::default(),
            unreachable: RefCell::default(),
        })
    }

    /// A random node, but an unreachable one only if all are. A caller could otherwise draw those until the run ends, and
    /// the judge would blame the cluster for a call that it was not asked about.
    fn draw_node(&self) -> Option<usize> {
        let all = 0..self.scene.setting.endpoints.len();
        let mut unreachable = self.unreachable.borrow_mut();
        if unreachable.len() == all.len() {
            unreachable.clear();
        }
        let drawn = self.scene.draw(0..(all.len() - unreachable.len()) as u64);
        all.filter(|node| !unreachable.contains(node))
            .nth(usize::try_from(drawn).ok()?)
    }

    /// The idle connection to a node, or a new one. `None` if none is made within [`PATIENCE`].
    async fn connection_to(&self, node: usize) -> Option<Connection<TcpStream>> {
        if let Some(connection) = self.idle.borrow_mut().remove(&node) {
            return Some(connection);
        }
        let address = self.scene.setting.endpoints.get(node)?;
        let was_healed = self.scene.is_healed();
        if let Ok(Ok(stream)) = timeout(PATIENCE, connect(address)).await {
            return Some(Connection::over(stream, address));
        }
        if was_healed {
            self.unreachable.borrow_mut().insert(node);
        }
        None
    }

    /// Sends once to a random node, and returns when that was and the answer. Hangs up if none comes within `patience`.
    pub(super) async fn post(
        &self,
        path: &'static str,
        body: Value,
        patience: Duration,
    ) -> Option<(Instant, HttpReply)> {
        let node = self.draw_node()?;
        let mut connection = self.connection_to(node).await?;
        let (text, sent_at) = (body.to_string(), Instant::now());
        let id = self.scene.posted(node, path, body);
        let answer = timeout(patience, connection.post(path, &text)).await;
        let answer = answer.ok()?.ok()?;
        let reply = HttpReply {
            status: answer.status,
            body: serde_json::from_str(answer.body).unwrap_or_else(|_| answer.body.into()),
        };
        self.scene.answered(id, reply.clone());
        self.idle.borrow_mut().insert(node, connection);
        Some((sent_at, reply))
    }

    /// Repeats a request until it is decided, for as long as clients may; true if it was.
    pub(super) async fn deliver(&self, path: &'static str, body: Value) -> bool {
        let until = Instant::now() + RETRY_MAX;
        while Instant::now() < until {
            let answer = self.post(path, body.clone(), PATIENCE).await;
            if answer.is_some_and(|(_, reply)| reply.is_decided()) {
                return true;
            }
            self.scene.pause_ms(50..250).await;
        }
        false
    }
}

/// The one field of a grant's text that the judge needs.
#[derive(Clone, PartialEq, Message)]
struct Sealed {
    #[prost(message, optional, tag = "2")]
    id: Option<v1::Grant>,
}

/// The grant of the rules in the field `grant` of a message; `None` for that of an ungated call.
///
/// The text is opaque to real callers. The judge looks inside to find the grant in the log.
pub(crate) fn grant_in(message: &Value) -> Option<GrantName> {
    let encoded = message["grant"].as_str()?.strip_prefix('g')?;
    let bytes = BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?;
    let (signed, _) = bytes.split_last_chunk::<SIGNATURE_BYTES>()?;
    let (_key, fields) = signed.split_first()?;
    let grant = Sealed::decode(fields).ok()?.id?;
    Some((grant.shard, grant.index, grant.offset))
}
