//! Upstreams whose answer to each call follows from the seed, so that a judge can tell what a call sent straight there would get.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::spawn_local;
use tokio::time::sleep;
use turmoil::net::{TcpListener, TcpStream};

pub(super) const PORT: u16 = 80;
/// The time until an answer's first output.
const THINKING: Duration = Duration::from_millis(200);

/// What an upstream does with a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    Serves,
    /// It serves, unless the request has `stream_options`.
    ServesStrictly,
    Throttles,
    Overloaded,
    Fails,
    RefusesKey,
    Spent,
    TooSmall,
    LacksModel,
    Closes,
    Hangs,
    /// It sends a head and comments, and no output.
    Stalls,
    BreaksOff,
    FailsWithinSuccess,
    /// Nothing listens at its port.
    Dead,
}

#[rustfmt::skip]
pub(super) const FAULTS: [Act; 13] = [
    Act::Throttles, Act::Overloaded, Act::Fails, Act::RefusesKey, Act::Spent, Act::TooSmall, Act::LacksModel, Act::Closes,
    Act::Hangs, Act::Stalls, Act::BreaksOff, Act::FailsWithinSuccess, Act::Dead,
];

#[derive(Clone, Debug)]
pub(super) struct Upstream {
    pub(super) name: String,
    pub(super) act: Act,
    /// The calls for which it does that, of 100. It serves the others.
    pub(super) percent: u32,
    pub(super) is_fallback: bool,
    pub(super) seed: u64,
}

/// How often each upstream has been sent each call.
pub(super) type Sends = Rc<RefCell<BTreeMap<(String, u64), u32>>>;

impl Upstream {
    pub(super) fn act_for(&self, call: u64) -> Act {
        let is_hit = StdRng::seed_from_u64(self.seed ^ call).random_ratio(self.percent, 100);
        if is_hit || self.act == Act::Dead {
            self.act
        } else {
            Act::Serves
        }
    }

    /// The body with which it serves a request.
    pub(super) fn answer(&self, request: &Value) -> String {
        let text = json!({"content": format!("{} for {}", self.name, request["seed"])});
        let usage = json!({"prompt_tokens": 9, "completion_tokens": 3, "total_tokens": 12});
        if request["stream"] != true {
            return json!({"choices": [{"message": text, "finish_reason": "stop"}], "usage": usage}).to_string();
        }
        let mut events = vec![
            json!({"choices": [{"delta": text}]}),
            json!({"choices": [{"delta": {}, "finish_reason": "stop"}]}),
        ];
        if request["stream_options"]["include_usage"] == true {
            events.push(json!({"choices": [], "usage": usage}));
        }
        String::from_iter(events.iter().map(|it| format!("data: {it}\n\n"))) + "data: [DONE]\n\n"
    }

    pub(super) async fn serve(self, sends: Sends) -> turmoil::Result {
        if self.act == Act::Dead {
            return std::future::pending().await;
        }
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
        loop {
            let (stream, own, sends) = (listener.accept().await?.0, self.clone(), sends.clone());
            spawn_local(async move { own.exchange(BufReader::new(stream), sends).await });
        }
    }

    async fn exchange(&self, mut stream: BufReader<TcpStream>, sends: Sends) -> io::Result<()> {
        let request = read_request(&mut stream).await?;
        let (call, is_stream) = (request["seed"].as_u64().unwrap(), request["stream"] == true);
        *sends
            .borrow_mut()
            .entry((self.name.clone(), call))
            .or_default() += 1;
        let error = |status, code, message| {
            (
                status,
                json!({"error": {"code": code, "message": message}}).to_string(),
            )
        };
        let act = self.act_for(call);
        let (status, body) = match act {
            Act::ServesStrictly if !request["stream_options"].is_null() => {
                error(400, "", "Unknown: stream_options")
            }
            Act::Serves | Act::ServesStrictly => (200, self.answer(&request)),
            Act::Throttles => error(429, "rate_limit_exceeded", "Rate limit reached"),
            Act::Overloaded => error(503, "", "The engine is currently overloaded"),
            Act::Fails => error(500, "", "The server had an error"),
            Act::RefusesKey => error(401, "invalid_api_key", "Incorrect API key"),
            Act::Spent => error(429, "insufficient_quota", "You exceeded your current quota"),
            Act::TooSmall => error(
                400,
                "context_length_exceeded",
                "The maximum context length is 8 tokens",
            ),
            Act::LacksModel => error(404, "model_not_found", "The model does not exist"),
            Act::FailsWithinSuccess if is_stream => (
                200,
                format!("data: {}\n\n", error(200, "server_error", "Oops").1),
            ),
            Act::FailsWithinSuccess => error(200, "server_error", "Oops"),
            Act::Stalls | Act::BreaksOff => {
                (200, if is_stream { ": wait\n\n" } else { " " }.to_owned())
            }
            Act::Hangs => return stream.read_u8().await.map(drop),
            Act::Closes | Act::Dead => return Ok(()),
        };
        let kind = if is_stream && status == 200 {
            "text/event-stream"
        } else {
            "application/json"
        };
        let wait = if act == Act::Throttles {
            "retry-after: 1\r\n"
        } else {
            ""
        };
        let head = format!(
            "HTTP/1.1 {status} -\r\ncontent-type: {kind}\r\n{wait}connection: close\r\ntransfer-encoding: chunked\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        loop {
            sleep(THINKING).await;
            stream
                .write_all(format!("{:x}\r\n{body}\r\n", body.len()).as_bytes())
                .await?;
            if act == Act::BreaksOff {
                return Ok(());
            } else if act != Act::Stalls {
                return stream.write_all(b"0\r\n\r\n").await;
            }
        }
    }
}

pub(super) async fn read_request(stream: &mut BufReader<TcpStream>) -> io::Result<Value> {
    let (mut line, mut body) = (String::new(), Vec::new());
    while stream.read_line(&mut line).await? > 2 {
        if let Some(length) = line.strip_prefix("content-length: ") {
            body.resize(length.trim().parse().unwrap(), 0);
        }
        line.clear();
    }
    stream.read_exact(&mut body).await?;
    Ok(serde_json::from_slice(&body)?)
}
