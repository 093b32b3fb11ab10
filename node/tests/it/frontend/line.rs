//! A whole frontend, built on the public interface of the handler alone. Each line that a client sends gets one back:
//!
//! ```text
//! TOKEN admit TARGET TENANT PRIORITY ID TOKENS    admitted GRANT | deferred MICROSECONDS | rejected WHY
//! TOKEN release TARGET GRANT TOKENS               released OUTCOME
//! ```
//!
//! A `-` stands for no token or no priority. Any request may be answered with `error REASON: MESSAGE`.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use weir_admission::{AdmitOutcome, GrantId, ShardId};
use weir_node::access::Credential;
use weir_node::request::{Context, Handler, Routing};
use weir_node::tls::Presented;
use weir_proto::call::{Ask, Ending, Grant, Release};
use weir_proto::error::{Reason, WireError};

/// Serves on a free port of loopback, and answers each request within `timeout`.
pub(super) async fn listen(handler: Arc<Handler>, timeout: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(serve(handler.clone(), connection, timeout));
        }
    });
    Ok(address)
}

async fn serve(handler: Arc<Handler>, connection: TcpStream, timeout: Duration) -> io::Result<()> {
    let (reader, mut writer) = connection.into_split();
    let mut lines = BufReader::new(reader).lines();
    while let Some(line) = lines.next_line().await? {
        let reply = respond(&handler, &line, Instant::now() + timeout).await;
        let reply = reply.unwrap_or_else(|error| format!("error {error}"));
        writer.write_all(format!("{reply}\n").as_bytes()).await?;
    }
    Ok(())
}

async fn respond(handler: &Handler, line: &str, deadline: Instant) -> Result<String, WireError> {
    let words = Vec::from_iter(line.split_whitespace());
    let (token, request) = words.split_first().ok_or_else(unreadable)?;
    let credential = Credential::new(optional(token), Presented::Plain);
    let caller = handler.authenticate(credential, Some(deadline)).await?;
    let mut context = Context::new(caller, Routing::Forward);
    context.deadline = Some(deadline);
    match *request {
        ["admit", target, tenant, priority, id, tokens] => {
            let mut ask = Ask::default();
            ask.target = target.into();
            ask.tenant = tenant.into();
            ask.priority = optional(priority).unwrap_or_default().into();
            ask.admission_id = id.into();
            // The same line again is the same ask, and gets the same grant.
            (ask.attempt, ask.ask) = (1, 1);
            ask.cost.insert("tokens".into(), number(tokens)?);
            let decision = handler.admit(&context, ask).await?;
            Ok(match &decision.outcome {
                AdmitOutcome::Admitted(_) => {
                    let Grant { shard, id, .. } = decision.grant().ok_or_else(unreadable)?;
                    format!("admitted {}.{}.{}", shard.0, id.index, id.offset)
                }
                AdmitOutcome::Deferred(deferred) => format!("deferred {}", deferred.retry_in),
                AdmitOutcome::Rejected(why) => format!("rejected {why:?}"),
            })
        }
        ["release", target, grant, tokens] => {
            let mut release = Release::default();
            release.target = target.into();
            release.grant = Some(read_grant(grant)?);
            release.outcome = Some(Ending::Ok);
            release.actual.insert("tokens".into(), number(tokens)?);
            let outcome = handler.release(&context, release).await?;
            Ok(format!("released {outcome:?}"))
        }
        _ => Err(unreadable()),
    }
}

fn read_grant(text: &str) -> Result<Grant, WireError> {
    let [shard, index, offset] = Vec::from_iter(text.split('.'))[..] else {
        return Err(unreadable());
    };
    let (index, offset) = (number(index)?, number(offset)?);
    Ok(Grant::new(
        ShardId(number(shard)?),
        GrantId { index, offset },
    ))
}

fn optional(word: &str) -> Option<&str> {
    (word != "-").then_some(word)
}

fn number<N: std::str::FromStr>(word: &str) -> Result<N, WireError> {
    word.parse().map_err(|_| unreadable())
}

fn unreadable() -> WireError {
    WireError::new(Reason::Malformed, "the line is not a request")
}
