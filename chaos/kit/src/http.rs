//! A client for HTTP/1.1 that does as little as it can, so that a measurement is about the server.

use anyhow::{Context, ensure};
use std::io::Write;
use std::task::{self, Waker};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

/// Room for a usual answer.
const READ_BYTES: usize = 1024;

/// One connection, for one request at a time. It understands only answers that have a `Content-Length`.
pub struct Connection<S = TcpStream> {
    stream: S,
    host: String,
    buffer: Vec<u8>,
}

/// What a server has answered.
#[derive(Debug)]
pub struct Answer<'a> {
    /// The HTTP status.
    pub status: u16,
    /// The status line and the headers.
    pub head: &'a str,
    /// The body.
    pub body: &'a str,
}

impl Connection {
    /// Connects to `host:port`.
    pub async fn open(address: &str) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Connection::over(stream, address))
    }

    /// True if an answer has begun to arrive, or the connection has ended. Does not wait, and reads nothing.
    pub fn has_answer(&self) -> bool {
        let mut context = task::Context::from_waker(Waker::noop());
        let peeked = self
            .stream
            .poll_peek(&mut context, &mut ReadBuf::new(&mut [0]));
        peeked.is_ready()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Uses a stream that leads to `host:port`, such as a simulated one.
    pub fn over(stream: S, address: &str) -> Connection<S> {
        Connection {
            stream,
            host: address.to_owned(),
            buffer: Vec::new(),
        }
    }

    /// Posts JSON, and waits for the answer.
    pub async fn post(&mut self, path: &str, json: &str) -> anyhow::Result<Answer<'_>> {
        self.send(path, json).await?;
        self.answer().await
    }

    /// Gets a path, and waits for the answer.
    pub async fn get(&mut self, path: &str) -> anyhow::Result<Answer<'_>> {
        let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\n\r\n", self.host);
        self.stream.write_all(request.as_bytes()).await?;
        self.answer().await
    }

    /// Posts JSON in one write.
    pub async fn send(&mut self, path: &str, json: &str) -> anyhow::Result<()> {
        let (host, length) = (&self.host, json.len());
        self.buffer.clear();
        write!(
            self.buffer,
            "POST {path} HTTP/1.1\r\nhost: {host}\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{json}"
        )?;
        Ok(self.stream.write_all(&self.buffer).await?)
    }

    /// Waits for the answer to what was sent. Fails if the connection ends first.
    pub async fn answer(&mut self) -> anyhow::Result<Answer<'_>> {
        self.buffer.clear();
        let body_at = loop {
            self.buffer.reserve(READ_BYTES);
            let bytes = self.stream.read_buf(&mut self.buffer).await?;
            ensure!(bytes > 0, "the server has closed the connection");
            if let Some(body_at) = body_at(&self.buffer)? {
                break body_at;
            }
        };
        let (head, body) = str::from_utf8(&self.buffer)?.split_at(body_at);
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        Ok(Answer { status, head, body })
    }
}

/// Where the body begins, if all of it is there.
fn body_at(received: &[u8]) -> anyhow::Result<Option<usize>> {
    let text = received.utf8_chunks().next().map_or("", |it| it.valid());
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return Ok(None);
    };
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    let length = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let length: usize = length.context("no Content-Length")?.1.trim().parse()?;
    Ok((body.len() >= length).then_some(text.len() - body.len()))
}
