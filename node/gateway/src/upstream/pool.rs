//! The warm connections of one thread.
//!
//! A request gets its connection in a step of its own, so that its grant can be checked between that and the write. The pools of
//! HTTP libraries do both at once.

use super::dial::{Dial, Dialer};
use crate::limits::{UPSTREAM_BUFFER_BYTES_MAX, UPSTREAM_IDLE_CONNECTIONS_MAX};
use bytes::Bytes;
use http::uri::Authority;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use std::collections::{HashMap, VecDeque};
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tokio::time::{Instant, sleep_until};

type Sender = SendRequest<Full<Bytes>>;

/// Why an upstream gave no answer. The text is for the log, and has no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SendError {
    /// The request could not be addressed or signed, which says nothing about the upstream.
    #[error("{0}")]
    Unsendable(String),
    /// The connection has failed before any byte of the request has left, so the provider cannot have counted it.
    #[error("{0}")]
    NotSent(String),
    /// The request may have arrived.
    #[error("{0}")]
    Broken(String),
}

/// Connections to all upstreams. A connection's task runs where it was first needed, so each thread has a pool of its own.
/// Connections outlast a reload that leaves their settings as they were.
pub(crate) struct Pool {
    /// For each host, one for each way of dialling it.
    servers: Mutex<HashMap<Authority, Vec<Arc<Server>>>>,
    /// `None` for the machine's own network.
    network: Option<Dial>,
}

/// The connections that can stand in for each other.
struct Server {
    dialer: Dialer,
    network: Option<Dial>,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    /// Each with the time at which it is closed, the earliest first.
    connections: VecDeque<(Sender, Instant)>,
    /// True while a task closes them.
    is_swept: bool,
}

/// A request and the open connection that is to carry it. Dropping it leaves the connection to the next request.
pub(crate) struct Connected {
    server: Arc<Server>,
    unsent: Option<(Sender, Request<Bytes>)>,
    /// The whole URL if the connection is a kept one, which may turn out to be closed.
    redial: Option<Uri>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pool {
    pub(crate) fn over(network: Option<Dial>) -> Pool {
        Pool {
            servers: Mutex::default(),
            network,
        }
    }

    /// Finds or opens a connection for a request with a whole URL.
    pub(super) async fn connect(
        &self,
        dialer: &Dialer,
        mut request: Request<Bytes>,
    ) -> Result<Connected, SendError> {
        let path = request.uri().path_and_query().cloned();
        let url = std::mem::replace(request.uri_mut(), path.map(Uri::from).unwrap_or_default());
        let no_host = || SendError::Unsendable("the URL has no host".to_owned());
        let server = self.server(dialer, url.authority().ok_or_else(no_host)?);
        let (sender, redial) = match server.take() {
            Some(sender) => (sender, Some(url)),
            // Boxed, because most requests find a connection.
            None => (Box::pin(server.open(url)).await?, None),
        };
        Ok(Connected {
            server,
            unsent: Some((sender, request)),
            redial,
        })
    }

    fn server(&self, dialer: &Dialer, host: &Authority) -> Arc<Server> {
        let mut servers = lock(&self.servers);
        let mut known = servers.get(host).into_iter().flatten();
        if let Some(server) = known.find(|it| it.dialer == *dialer) {
            return server.clone();
        }
        // Reloads leave servers behind.
        servers.retain(|_, all| {
            all.retain(|it| Arc::strong_count(it) > 1 || lock(&it.idle).is_swept);
            !all.is_empty()
        });
        let (dialer, idle) = (dialer.clone(), Mutex::default());
        let server = Arc::new(Server {
            dialer,
            network: self.network.clone(),
            idle,
        });
        servers
            .entry(host.clone())
            .or_default()
            .push(server.clone());
        server
    }
}

impl Server {
    /// The connection that was used last, so that those of a burst grow old.
    fn take(&self) -> Option<Sender> {
        let (mut idle, now) = (lock(&self.idle), Instant::now());
        let mut newest_first = std::iter::from_fn(|| idle.connections.pop_back());
        let usable = newest_first.find(|(sender, until)| sender.is_ready() && now < *until);
        usable.map(|(sender, _)| sender)
    }

    async fn open(&self, url: Uri) -> Result<Sender, SendError> {
        let failed = |error: hyper::Error| SendError::NotSent(causes(&error));
        let stream = self.dialer.dial(url, self.network.as_ref()).await;
        let stream = stream.map_err(|error| SendError::NotSent(causes(&*error)))?;
        let mut builder = Builder::new();
        // Without vectored writes, a body may be copied into a buffer that the connection keeps.
        builder.max_buf_size(UPSTREAM_BUFFER_BYTES_MAX).writev(true);
        let (mut sender, connection) = builder
            .handshake(TokioIo::new(stream))
            .await
            .map_err(failed)?;
        tokio::spawn(connection);
        sender.ready().await.map_err(failed)?;
        Ok(sender)
    }

    fn keep(self: &Arc<Self>, sender: Sender) {
        let mut idle = lock(&self.idle);
        if idle.connections.len() >= UPSTREAM_IDLE_CONNECTIONS_MAX {
            idle.connections.pop_front();
        }
        let until = Instant::now() + self.dialer.idle_timeout();
        idle.connections.push_back((sender, until));
        if !std::mem::replace(&mut idle.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(self)));
        }
    }

    /// Closes the connections whose time is over, and returns when the next one's is.
    fn close_old(&self) -> Option<Instant> {
        let (mut idle, now) = (lock(&self.idle), Instant::now());
        while idle.connections.pop_front_if(|it| it.1 <= now).is_some() {}
        idle.is_swept = !idle.connections.is_empty();
        idle.connections.front().map(|it| it.1)
    }
}

async fn sweep(server: Weak<Server>) {
    while let Some(next_at) = server.upgrade().and_then(|it| it.close_old()) {
        sleep_until(next_at).await;
    }
}

impl Connected {
    /// Sends the request once, and returns when the head of the answer has come. Dropping the future or the answer's body closes
    /// the connection. A kept connection that has been closed in the moment since it was taken is replaced.
    pub(crate) async fn send(mut self) -> Result<Response<Incoming>, SendError> {
        let lost = || SendError::Unsendable("the request is lost".to_owned());
        let (mut sender, request) = self.unsent.take().ok_or_else(lost)?;
        let mut request = request.map(Full::new);
        let response = loop {
            let mut error = match sender.try_send_request(request).await {
                Ok(response) => break response,
                Err(error) => error,
            };
            let (unwritten, text) = (error.take_message(), causes(&error.into_error()));
            request = unwritten.ok_or_else(|| SendError::Broken(text.clone()))?;
            let url = self.redial.take().ok_or(SendError::NotSent(text))?;
            sender = Box::pin(self.server.open(url)).await?;
        };
        let server = self.server.clone();
        if sender.is_ready() {
            server.keep(sender);
        } else {
            // It is ready again when the answer has been read to its end.
            tokio::spawn(async move {
                if sender.ready().await.is_ok() {
                    server.keep(sender);
                }
            });
        }
        Ok(response)
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        if let Some((sender, _)) = self.unsent.take() {
            self.server.keep(sender);
        }
    }
}

fn causes(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |it| (*it).source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}
