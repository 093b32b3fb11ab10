//! A raw session, where a test sends every message itself.

use crate::support::*;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use weir_node::dev::Cluster;
use weir_proto::v1 as wire;
use weir_proto::v1::session_operation::Operation;
use weir_proto::v1::session_response::Message;
use weir_proto::v1::session_service_client::SessionServiceClient;
use weir_raft::NodeId;

/// A session.
pub(crate) struct Raw {
    out: Option<mpsc::Sender<wire::SessionRequest>>,
    incoming: Streaming<wire::SessionResponse>,
    next: u64,
}

/// The sending half of a session.
pub(super) struct Asker {
    out: mpsc::Sender<wire::SessionRequest>,
    next: u64,
}

pub(crate) fn hello() -> wire::session_request::Message {
    wire::session_request::Message::Hello(wire::ClientHello {
        protocol_version: 1,
        instance: 7,
        name: "test".into(),
        features: Vec::new(),
    })
}

pub(super) fn admit_operation(target: &str, id: &str) -> Operation {
    Operation::Admit(wire::AdmitRequest {
        target: target.to_owned(),
        ..ask(id)
    })
}

/// Opens a session without sending a hello.
pub(super) async fn open(cluster: &Cluster, node: NodeId) -> Raw {
    open_on(channel(cluster, node)).await.unwrap()
}

/// The same on an existing connection.
pub(crate) async fn open_on(channel: Channel) -> Result<Raw, Status> {
    let (out, messages) = mpsc::channel(64);
    let mut client = SessionServiceClient::new(channel);
    let opened = client.session(ReceiverStream::new(messages)).await?;
    Ok(Raw {
        out: Some(out),
        incoming: opened.into_inner(),
        next: 1,
    })
}

fn frame(next: &mut u64, operations: Vec<Operation>) -> wire::SessionRequest {
    let operations = operations.into_iter().map(|operation| {
        *next += 1;
        wire::SessionOperation {
            sequence: *next - 1,
            timeout_us: 0,
            operation: Some(operation),
        }
    });
    let frame = wire::ClientFrame {
        operations: operations.collect(),
    };
    wire::SessionRequest {
        message: Some(wire::session_request::Message::Frame(frame)),
    }
}

impl Raw {
    /// Opens a session and exchanges hellos.
    pub(crate) async fn connect(cluster: &Cluster, node: NodeId) -> Raw {
        let mut session = open(cluster, node).await;
        session.send(hello()).await;
        let answer = session.receive().await.unwrap();
        assert!(matches!(answer, Message::Hello(_)), "{answer:?}");
        session
    }

    pub(crate) async fn send(&mut self, message: wire::session_request::Message) {
        let message = Some(message);
        // Fails if the session has ended, which the test checks itself.
        if let Some(out) = &self.out {
            let _ = out.send(wire::SessionRequest { message }).await;
        }
    }

    /// Sends one frame, and returns the sequence number of its first operation.
    pub(crate) async fn ask(&mut self, operations: Vec<Operation>) -> u64 {
        let first = self.next;
        let frame = frame(&mut self.next, operations);
        self.out.as_ref().unwrap().send(frame).await.unwrap();
        first
    }

    /// Sends one frame, unless the channel is full.
    pub(super) fn try_ask(&mut self, operations: Vec<Operation>) {
        let frame = frame(&mut self.next, operations);
        let _ = self.out.as_ref().unwrap().try_send(frame);
    }

    /// Splits off the sending half.
    pub(super) fn asker(&mut self) -> Asker {
        Asker {
            out: self.out.take().unwrap(),
            next: self.next,
        }
    }

    /// Closes the client's side.
    pub(super) fn close(&mut self) {
        self.out = None;
    }

    /// Receives the next message; `None` at the end.
    pub(crate) async fn receive(&mut self) -> Option<Message> {
        let received = timeout(PATIENCE, self.incoming.message()).await;
        let response = received.expect("a message in time").unwrap()?;
        Some(response.message.unwrap())
    }

    /// Receives `count` answers, by sequence number.
    pub(crate) async fn answers(&mut self, count: usize) -> BTreeMap<u64, wire::SessionAnswer> {
        let mut answers = BTreeMap::new();
        while answers.len() < count {
            let Some(Message::Frame(frame)) = self.receive().await else {
                panic!("no frame after {} answers", answers.len())
            };
            assert!(!frame.answers.is_empty() || !frame.wakes.is_empty());
            for answer in frame.answers {
                let twice = answers.insert(answer.sequence, answer);
                assert!(twice.is_none(), "answered twice: {twice:?}");
            }
        }
        answers
    }

    /// Discards messages until the stream ends, and returns its status.
    pub(crate) async fn end(&mut self) -> Option<Status> {
        let end = async {
            loop {
                match self.incoming.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => return None,
                    Err(status) => return Some(status),
                }
            }
        };
        timeout(PATIENCE, end).await.expect("an end in time")
    }
}

impl Asker {
    /// Sends one frame. Returns false if the session has ended.
    pub(super) async fn ask(&mut self, operations: Vec<Operation>) -> bool {
        let frame = frame(&mut self.next, operations);
        self.out.send(frame).await.is_ok()
    }
}

/// The metrics of the first node.
pub(super) async fn metrics(cluster: &Cluster) -> String {
    let (_, config) = cluster.nodes().next().unwrap();
    let mut stream = tokio::net::TcpStream::connect(&config.listen.admin)
        .await
        .unwrap();
    let request = b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut text = String::new();
    let read = timeout(Duration::from_secs(10), stream.read_to_string(&mut text));
    read.await.unwrap().unwrap();
    text
}
