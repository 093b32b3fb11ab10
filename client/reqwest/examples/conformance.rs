//! The Rust client's driver for the conformance suite. client/conformance/README.md describes the protocol.

use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use weir_client::provider::Response;
use weir_client::{
    Answer, Call, Client, Error, Guard, Mode, Options, Outcome, RejectReason, Ticket,
};
use weir_reqwest::{CallOptions, WeirMiddleware, weir_error};

/// How long a worker of a fleet pauses after an error.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// A failed command, as the fields of its answer.
struct Failure(Value);

impl Failure {
    /// `name` is the protocol's name for the cause.
    fn new(name: &str, detail: impl ToString) -> Failure {
        Failure(json!({"result": "error", "error": name, "detail": detail.to_string()}))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::from(&error)
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Failure {
        let name = match error {
            Error::Invalid { .. } => "invalid",
            Error::TargetUnknown { .. } => "target_unknown",
            Error::Denied { .. } => "denied",
            Error::DeadlinePassed => "deadline",
            Error::Unavailable { .. } => "unavailable",
            Error::Overloaded => "overloaded",
            Error::Rejected(rejection) => match rejection.reason {
                RejectReason::NeverFits => "never_fits",
                RejectReason::QueueFull | RejectReason::TenantQueueFull => "queue_full",
                RejectReason::Deadline => "deadline",
                RejectReason::IdConflict => "id_conflict",
                RejectReason::Stale | RejectReason::Other => "other",
            },
            Error::Conflict { .. } | Error::Full { .. } | Error::Internal { .. } => "other",
        };
        let mut failure = Failure::new(name, error);
        if let (Error::Rejected(rejection), Some(fields)) = (error, failure.0.as_object_mut()) {
            fields.insert("spent".into(), json!(rejection.is_spent()));
            fields.insert("refuse_with".into(), json!(rejection.refuse_with()));
            fields.insert("limit".into(), json!(rejection.limit));
            fields.insert("credit".into(), json!(rejection.needs_top_up()));
            fields.insert("restored".into(), json!(rejection.is_restored()));
        }
        failure
    }
}

fn other(cause: impl ToString) -> Failure {
    Failure::new("other", cause)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn millis(value: &Value) -> Option<Duration> {
    value.as_u64().map(Duration::from_millis)
}

fn units(table: &Value) -> impl Iterator<Item = (&String, u64)> {
    let entries = table.as_object().into_iter().flatten();
    entries.filter_map(|(name, units)| Some((name, units.as_u64()?)))
}

fn open(command: &Value) -> Result<Client, Failure> {
    let servers = command["servers"].as_array().into_iter().flatten();
    let mut options = Options::new(servers.map(text));
    match text(&command["mode"]) {
        "closed" => options = options.mode(Mode::Closed),
        "local" => options = options.mode(Mode::Local),
        _ => {}
    }
    if let Some(token) = command["token"].as_str() {
        options = options.token(token);
    }
    if let [Some(ca), Some(cert), Some(key)] = ["ca", "cert", "key"].map(|it| command[it].as_str())
    {
        options = options.ca(ca).cert(cert).key(key);
    }
    if let Some(after) = millis(&command["ungated_after_ms"]) {
        options = options.ungated_after(after);
    }
    if let Some(share) = command["local_share"].as_f64() {
        options = options.local_share_ppm((share * 1e6).round() as u32);
    }
    Client::new(options).map_err(other)
}

fn call_of(command: &Value) -> Call {
    let fields = &command["call"];
    let [target, tenant, priority] = ["target", "tenant", "priority"].map(|it| text(&fields[it]));
    let mut call = Call::new(target, tenant, priority);
    for (dimension, units) in units(&fields["cost"]) {
        call = call.cost(dimension, units);
    }
    for (dimension, units) in units(&fields["cost_max"]) {
        call = call.cost_max(dimension, units);
    }
    for (name, value) in fields["labels"].as_object().into_iter().flatten() {
        call = call.label(name, text(value));
    }
    if let Some(id) = fields["id"].as_str() {
        call = call.id(id);
    }
    if let Some(deadline) = millis(&fields["deadline_ms"]) {
        call = call.deadline(deadline);
    }
    if fields["with_remaining"] == true {
        call = call.with_remaining();
    }
    let names = |field: &str| fields[field].as_array().into_iter().flatten().map(text);
    call = call.upstreams(names("upstreams")).avoid(names("avoid"));
    call.affinity(text(&fields["affinity"]))
}

fn ticket_of(command: &Value) -> Result<Option<Ticket>, Failure> {
    let ticket = command["ticket"].as_str();
    ticket.map(str::parse).transpose().map_err(other)
}

async fn get(url: &str) -> std::io::Result<()> {
    let url = url.trim_start_matches("http://");
    let (host, path) = url.split_once('/').unwrap_or((url, ""));
    let mut stream = TcpStream::connect(host).await?;
    let request = format!("GET /{path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_end(&mut Vec::new()).await.map(drop)
}

/// Runs an admitted call. A release that is not answered in time goes on in the background, so its result is ignored.
async fn run(guard: Guard, command: &Value) -> Result<Value, Failure> {
    let (ungated, upstream) = (guard.is_ungated(), guard.upstream().map(str::to_owned));
    if let end @ ("not_sent" | "connection_failed") = text(&command["end"]) {
        let _settled = match end {
            "not_sent" => guard.not_sent().await,
            _ => guard.connection_failed().await,
        };
        return Ok(json!({"result": "not_sent", "ungated": ungated, "upstream": upstream}));
    }
    let left = guard.remaining().iter();
    let remaining: HashMap<String, u64> = left.map(|it| (it.limit.clone(), it.remaining)).collect();
    let path = upstream.as_ref().map(|it| format!("/{it}"));
    let url = format!("{}{}", text(&command["url"]), path.unwrap_or_default());
    get(&url).await.map_err(other)?;
    // An error leaves the scope by dropping the guard.
    if command["end"] != "throw" {
        let _settled = guard.settle(Outcome::Ok, units(&command["actual"])).await;
    }
    Ok(json!({"result": "sent", "ungated": ungated, "upstream": upstream, "remaining": remaining}))
}

async fn try_once(client: &Client, command: &Value) -> Result<Value, Failure> {
    let call = call_of(command);
    match client.try_admit(&call, ticket_of(command)?).await? {
        Answer::Admitted(guard) => run(guard, command).await,
        Answer::Deferred(deferral) => Ok(json!({
            "result": "deferred",
            "ticket": deferral.ticket.to_string(),
            "retry_in_ms": deferral.retry_in.as_millis() as u64,
        })),
        Answer::Rejected(rejection) => Err(Error::from(rejection).into()),
    }
}

/// Reads a response to its end, and passes each chunk to `feed`. The answer has no `body` if that breaks off.
async fn answered(mut response: reqwest::Response, mut feed: impl FnMut(&[u8])) -> Value {
    let mut body = Vec::new();
    let is_whole = loop {
        match response.chunk().await {
            Ok(Some(chunk)) => {
                feed(&chunk);
                body.extend(chunk);
            }
            end => break end.is_ok(),
        }
    };
    let reason = response.headers().get("x-weir-reason");
    json!({
        "result": "answered",
        "status": response.status().as_u16(),
        "reason": reason.and_then(|it| it.to_str().ok()),
        "body": is_whole.then(|| String::from_utf8_lossy(&body)),
    })
}

fn post(url: &Value, command: &Value) -> Result<(reqwest::Client, reqwest::Request), Failure> {
    let http = reqwest::Client::builder()
        .no_proxy()
        .build()
        .map_err(other)?;
    let request = http
        .post(text(url))
        .header("content-type", "application/json");
    let request = request.body(text(&command["body"]).to_owned()).build();
    Ok((http, request.map_err(other)?))
}

async fn fetch(client: Client, command: &Value) -> Result<Value, Failure> {
    let call = &command["call"];
    let options = |it: CallOptions| {
        it.tenant(text(&call["tenant"]))
            .priority(text(&call["priority"]))
            .label("call", text(&call["labels"]["call"]))
            .provider(text(&command["provider"]))
            .wait_max(millis(&call["deadline_ms"]).unwrap_or_default())
    };
    let gate = WeirMiddleware::new(client, text(&call["target"])).defaults(options);
    let (http, request) = post(&command["url"], command)?;
    let http = reqwest_middleware::ClientBuilder::new(http)
        .with(gate)
        .build();
    match http.execute(request).await {
        Ok(response) => Ok(answered(response, |_| {}).await),
        Err(error) => Err(weir_error(&error).map_or_else(|| other(&error), Failure::from)),
    }
}

/// Sends one try of a routed call. Returns its answer, and the call to ask for next.
async fn send_routed(
    guard: Guard,
    call: &Call,
    command: &Value,
) -> Result<(Value, Option<Call>), Failure> {
    let (http, request) = post(
        &command["urls"][guard.upstream().unwrap_or_default()],
        command,
    )?;
    let (path, sent_at) = (request.url().path().to_owned(), Instant::now());
    let response = match http.execute(request).await {
        Ok(response) => response,
        Err(error) if error.is_connect() => {
            let next = guard.failover(call);
            let _settled = guard.connection_failed().await;
            return Ok((other(error).0, next));
        }
        Err(error) => {
            guard.settle_response_later(Response::missing());
            return Err(other(error));
        }
    };
    let status = response.status().as_u16();
    let mut read =
        Response::new("POST", status, response.headers(), sent_at.elapsed()).at_path(&path);
    let answer = answered(response, |chunk| read.feed(chunk)).await;
    if answer["body"].is_null() {
        read = read.failed();
    } else {
        read.end();
    }
    let next = guard.failover_after(call, status, text(&answer["body"]));
    let _settled = guard.settle_response(read, units(&Value::Null)).await;
    Ok((answer, next))
}

async fn route(client: &Client, command: &Value) -> Result<Value, Failure> {
    let mut call = call_of(command);
    loop {
        match send_routed(client.admit_wait(&call).await?, &call, command).await? {
            (_, Some(next)) => call = next,
            (answer, None) => return Ok(answer),
        }
    }
}

/// One loop of a fleet. Returns how many calls it sent, and how many errors it met.
async fn work(client: Client, command: Value, until: Instant) -> (u64, u64) {
    let (mut sent, mut errors) = (0, 0);
    while Instant::now() < until {
        let ran = match timeout_at(until, client.admit_wait(&call_of(&command))).await {
            Ok(Ok(guard)) => run(guard, &command).await,
            Ok(Err(error)) => Err(error.into()),
            Err(_) => break,
        };
        if let Err(Failure(failure)) = ran {
            errors += 1;
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
            let detail = text(&failure["detail"]);
            eprintln!("{now} {} {detail}", command["call"]["target"]);
            sleep(ERROR_PAUSE).await;
        } else {
            sent += 1;
        }
    }
    (sent, errors)
}

async fn fleet(client: &Client, command: &Value) -> Value {
    let until = Instant::now() + millis(&command["for_ms"]).unwrap_or_default();
    let workers = 0..command["workers"].as_u64().unwrap_or(1);
    let workers = JoinSet::from_iter(workers.map(|_| work(client.clone(), command.clone(), until)));
    let counts = workers.join_all().await;
    let sent: u64 = counts.iter().map(|(sent, _)| sent).sum();
    let errors: u64 = counts.iter().map(|(_, errors)| errors).sum();
    json!({"result": "ok", "sent": sent, "errors": errors})
}

async fn carry_out(client: Client, command: &Value, abort: &Notify) -> Result<Value, Failure> {
    let call = call_of(command);
    match text(&command["op"]) {
        "admit" => tokio::select! {
            guard = client.admit_wait(&call) => run(guard?, command).await,
            () = abort.notified() => Err(Failure::new("aborted", "")),
        },
        "fetch" => tokio::select! {
            answer = fetch(client, command) => answer,
            () = abort.notified() => Err(Failure::new("aborted", "")),
        },
        "route" => route(&client, command).await,
        "try" => try_once(&client, command).await,
        "cancel" => {
            let ticket = ticket_of(command)?.ok_or_else(|| other("no ticket"))?;
            client.cancel(&call, ticket).await?;
            Ok(json!({"result": "ok"}))
        }
        "fleet" => Ok(fleet(&client, command).await),
        "close" => {
            client.shutdown().await;
            Ok(json!({"result": "ok"}))
        }
        op => Err(other(format!("unknown op {op:?}"))),
    }
}

fn answer(command: &Value, result: Result<Value, Failure>) {
    let mut answer = result.unwrap_or_else(|Failure(fields)| fields);
    answer["seq"] = command["seq"].clone();
    println!("{answer}");
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), serde_json::Error> {
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lines().map_while(Result::ok);
        input.try_for_each(|line| sender.blocking_send(line))
    });
    let mut client = Err("the first command must be a successful open");
    let mut aborts: HashMap<Option<u64>, Arc<Notify>> = HashMap::new();
    while let Some(line) = lines.recv().await {
        let command: Value = serde_json::from_str(&line)?;
        let ok = json!({"result": "ok"});
        match (text(&command["op"]), client.clone()) {
            ("open", _) => {
                let opened = open(&command).map(|opened| client = Ok(opened));
                answer(
                    &command,
                    opened.map(|()| json!({"result": "ok", "features": ["tls"]})),
                );
            }
            ("abort", _) => {
                if let Some(abort) = aborts.remove(&command["of"].as_u64()) {
                    abort.notify_one();
                }
                answer(&command, Ok(ok));
            }
            (_, Ok(client)) => {
                let abort = aborts.entry(command["seq"].as_u64()).or_default().clone();
                tokio::spawn(async move {
                    answer(&command, carry_out(client, &command, &abort).await);
                });
            }
            (_, Err(message)) => answer(&command, Err(other(message))),
        }
    }
    Ok(())
}
