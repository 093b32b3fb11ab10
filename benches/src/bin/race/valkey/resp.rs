//! Just enough of Valkey's protocol for pipelines. A full client would take CPU time from the server that it measures.

use anyhow::bail;
use std::fmt::Write;
use std::net::SocketAddr;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    unsent: String,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream: BufReader::new(stream),
            unsent: String::new(),
        })
    }

    /// Sends a command that returns one value.
    pub(crate) async fn call(&mut self, command: &[&str]) -> anyhow::Result<String> {
        self.push(command);
        self.value().await
    }

    pub(super) fn push(&mut self, command: &[&str]) {
        // Writing to a string cannot fail.
        let _ = write!(self.unsent, "*{}\r\n", command.len());
        for word in command {
            let _ = write!(self.unsent, "${}\r\n{word}\r\n", word.len());
        }
    }

    /// Sends what was pushed, and reads the next value. Arrays are read element by element.
    pub(super) async fn value(&mut self) -> anyhow::Result<String> {
        self.stream.write_all(self.unsent.as_bytes()).await?;
        self.unsent.clear();
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            match line.trim_end().split_at_checked(1) {
                Some(("*", _)) => {}
                Some(("+" | ":", value)) => return Ok(value.to_owned()),
                Some(("$", length)) if length != "-1" => {
                    let mut value = vec![0; length.parse()?];
                    self.stream.read_exact(&mut value).await?;
                    self.stream.read_line(&mut line).await?;
                    return Ok(String::from_utf8(value)?);
                }
                Some(_) => bail!("Valkey answered {line:?}"),
                None => bail!("Valkey closed the connection"),
            }
        }
    }
}
