//! Many connections at once that never make a call.

use crate::load::frames::{PREFACE, SETTINGS, frame};
use anyhow::{Context, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// File descriptors reserved for other uses of this process.
const FILES_OWN: u64 = 256;
/// Timeout for connecting. With a full backlog, the system succeeds with its second or third SYN.
const CONNECT_MAX: Duration = Duration::from_secs(20);

/// How far a connection gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeStage {
    /// Connected, but nothing sent.
    Silent,
    /// Part of the HTTP/2 preface.
    PartialPreface,
    /// The preface, without the SETTINGS frame that must follow.
    Preface,
    /// Everything that a client sends before its first call.
    Complete,
}

impl HandshakeStage {
    /// All stages.
    pub const ALL: [HandshakeStage; 4] = [
        HandshakeStage::Silent,
        HandshakeStage::PartialPreface,
        HandshakeStage::Preface,
        HandshakeStage::Complete,
    ];

    fn bytes(self) -> Vec<u8> {
        match self {
            HandshakeStage::Silent => Vec::new(),
            HandshakeStage::PartialPreface => PREFACE.iter().copied().take(7).collect(),
            HandshakeStage::Preface => PREFACE.to_vec(),
            HandshakeStage::Complete => [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat(),
        }
    }
}

/// Connections opened at the same time. Dropping it closes them.
#[derive(Debug)]
pub struct IdleConnections {
    streams: Vec<TcpStream>,
    /// Connections that were refused, or closed while they were sending.
    pub refused: usize,
}

impl IdleConnections {
    /// Opens `count` connections at the same time, cycling through `stages`.
    pub async fn connect(
        address: &str,
        count: usize,
        stages: &[HandshakeStage],
    ) -> anyhow::Result<IdleConnections> {
        allow_files(u64::try_from(count)?)?;
        let mut connecting = JoinSet::new();
        for stage in stages.iter().cycle().take(count) {
            let (address, bytes) = (address.to_owned(), stage.bytes());
            connecting.spawn(async move {
                let stream = timeout(CONNECT_MAX, TcpStream::connect(address)).await;
                let mut stream = stream.ok()?.ok()?;
                stream.write_all(&bytes).await.ok()?;
                Some(stream)
            });
        }
        let all = connecting.join_all().await;
        let streams: Vec<TcpStream> = all.into_iter().flatten().collect();
        Ok(IdleConnections {
            refused: count - streams.len(),
            streams,
        })
    }

    /// Number of connections that the other side has not closed.
    pub fn open(&self) -> usize {
        let is_open = |stream: &&TcpStream| {
            let mut buffer = [0; 1024];
            loop {
                match stream.try_read(&mut buffer) {
                    Ok(0) => return false,
                    Ok(_) => {}
                    Err(error) => return error.kind() == std::io::ErrorKind::WouldBlock,
                }
            }
        };
        self.streams.iter().filter(is_open).count()
    }
}

/// The number of connections that this machine allows one process, up to `wanted`.
pub fn affordable(wanted: usize) -> usize {
    let files = getrlimit(Resource::Nofile).maximum;
    let most = files.map_or(wanted, |files| {
        usize::try_from(files.saturating_sub(FILES_OWN)).unwrap_or(usize::MAX)
    });
    wanted.min(most)
}

/// Raises this process's file descriptor limit for `count` connections.
pub(crate) fn allow_files(count: u64) -> anyhow::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = count + FILES_OWN;
    if current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    ensure!(
        maximum.is_none_or(|maximum| maximum >= wanted),
        "this machine allows {maximum:?} file descriptors, {wanted} are needed"
    );
    let raised = Rlimit {
        current: Some(wanted),
        maximum,
    };
    setrlimit(Resource::Nofile, raised).context("raising the limit of file descriptors")
}
