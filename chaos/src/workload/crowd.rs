//! A burst of calls in the open mode, more than throttled nodes can decide.
//!
//! Its HTTP callers are as plain as can be. They come at a fixed rate whatever the answers are, ask once, and leave outages to
//! the node. Its workers use the client library with the default options. Only the calls that are sent are recorded.

use super::http::{ADMIT, RELEASE};
use super::record::HttpReply;
use super::scene::{Scene, until};
use super::targets::{LARGE, REQUESTS, SMALL};
use crate::sim::{connect, connector};
use futures::future::join_all;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, interval, sleep, timeout};
use turmoil::net::TcpStream;
use weir_client::{Call, Client, Mode, Options, Outcome};
use weir_kit::http::Connection;

/// The calls that the crowd's target allows in a second.
pub(crate) const CAP: u64 = 60;
/// The event of an HTTP caller that is refused for overload ...
pub(crate) const HTTP_SHED: &str = "crowd-http-shed";
/// ... and that of a client of the library.
const LIBRARY_SHED: &str = "crowd-library-shed";
/// The time between two HTTP calls of one host.
const CALL_EVERY: Duration = Duration::from_millis(4);
/// The library's clients on one host ...
const CLIENTS: usize = 4;
/// ... and the workers of each.
const WORKERS: usize = 4;
/// How long a caller waits: well beyond the time after which a silence is an outage.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time that an HTTP caller asks for, for the answer's way from a slow node.
const SEND_WITHIN_MS: u64 = 500;

/// Makes the calls of one host.
pub(super) async fn run(scene: Rc<Scene>, during: Range<Duration>) {
    sleep(until(during.start)).await;
    let clients = (0..CLIENTS).map(|_| use_library(&scene, during.end));
    tokio::join!(use_http(&scene, during.end), join_all(clients));
}

async fn use_library(scene: &Scene, end: Duration) {
    let options = Options::new(&scene.setting.endpoints)
        .mode(Mode::Open)
        .connector(connector())
        .random_seed(scene.draw(0..u64::MAX));
    let Ok(client) = Client::new(options) else {
        return;
    };
    join_all((0..WORKERS).map(|_| keep_calling(scene, &client, end))).await;
    scene.add(LIBRARY_SHED, client.overload_stats().overloaded);
    // The client still has releases to send.
    sleep(until(scene.setting.end)).await;
}

async fn keep_calling(scene: &Scene, client: &Client, end: Duration) {
    while !until(end).is_zero() {
        let call = Call::new(&scene.targets.crowded, SMALL.name, SMALL.priority)
            .id(scene.new_admission())
            .cost(REQUESTS, 1)
            .singly();
        if let Ok(Ok(guard)) = timeout(PATIENCE, client.admit_wait(&call)).await {
            scene.send_for_crowd(guard.is_ungated());
            spawn_local(async move { guard.settle(Outcome::Ok, [(REQUESTS, 1)]).await });
        }
        scene.pause_ms(100..300).await;
    }
}

/// The connections of one host to one node that are kept alive.
struct Pool {
    scene: Rc<Scene>,
    address: String,
    idle: RefCell<Vec<Connection<TcpStream>>>,
}

async fn use_http(scene: &Rc<Scene>, end: Duration) {
    let pools = Vec::from_iter(scene.setting.endpoints.iter().map(|address| {
        Rc::new(Pool {
            scene: scene.clone(),
            address: address.clone(),
            idle: RefCell::default(),
        })
    }));
    let mut turns = interval(CALL_EVERY);
    for pool in pools.iter().cycle().take_while(|_| !until(end).is_zero()) {
        turns.tick().await;
        let pool = pool.clone();
        spawn_local(async move {
            if timeout(PATIENCE, pool.call())
                .await
                .ok()
                .flatten()
                .is_none()
            {
                pool.scene.count("crowd-http-unanswered");
            }
        });
    }
}

impl Pool {
    /// `None` if a connection fails.
    async fn call(&self) -> Option<()> {
        let (scene, idle) = (&self.scene, self.idle.borrow_mut().pop());
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::over(connect(&self.address).await.ok()?, &self.address),
        };
        let ask = json!({
            "target": scene.targets.crowded,
            "tenant": LARGE.name,
            "priority": LARGE.priority,
            "cost": {REQUESTS: 1},
            "deadline_ms": 0,
            "send_within_ms": SEND_WITHIN_MS,
        });
        let asked_at = Instant::now();
        let reply = post(&mut connection, ADMIT, &ask).await?;
        match (reply.status, reply.reason()) {
            (200, _) => {
                let late = asked_at.elapsed().saturating_sub(reply.time("waited_ms"));
                let mut release = json!({"grant": reply.body["grant"]});
                if reply.is_ungated() || late <= reply.time("send_within_ms") {
                    scene.send_for_crowd(reply.is_ungated());
                    release["sent_late_ms"] = (late.as_secs_f64() * 1e3).ceil().into();
                } else {
                    scene.count("crowd-http-late");
                    release["outcome"] = "not_sent".into();
                }
                post(&mut connection, RELEASE, &release).await?;
            }
            (_, "OVERLOADED") => scene.count(HTTP_SHED),
            _ if reply.is_decided() => scene.count("crowd-http-rejected"),
            _ => scene.count("crowd-http-undecided"),
        }
        self.idle.borrow_mut().push(connection);
        Some(())
    }
}

async fn post(
    connection: &mut Connection<TcpStream>,
    path: &str,
    body: &Value,
) -> Option<HttpReply> {
    let answer = connection.post(path, &body.to_string()).await.ok()?;
    Some(HttpReply {
        status: answer.status,
        body: serde_json::from_str(answer.body).ok()?,
    })
}
