//! A driver for the Rust client of a release that has none of its own. It knows only what an upgrade needs.
//!
//! `.ci/upgrade` builds it as an example of that release's node, which has all its dependencies.

use serde_json::{Value, json};
use std::error::Error;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use weir_client::{Call, Client, Guard, Mode, Options, Outcome};

/// How long a worker pauses after an error.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn millis(value: &Value) -> Duration {
    Duration::from_millis(value.as_u64().unwrap_or_default())
}

/// Sends the call. A release that is not answered in time goes on in the background, so its result is ignored.
async fn run(guard: Guard, url: &str) -> std::io::Result<()> {
    let url = url.trim_start_matches("http://");
    let (host, path) = url.split_once('/').unwrap_or((url, ""));
    let mut stream = TcpStream::connect(host).await?;
    let request = format!("GET /{path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_end(&mut Vec::new()).await?;
    let _settled = guard.settle(Outcome::Ok, [("requests", 1_u64)]).await;
    Ok(())
}

/// One loop of a fleet, whose calls cost one request each. Returns how many it sent, and how many errors it met.
async fn work(client: Client, command: Value, until: Instant) -> (u64, u64) {
    let [target, tenant, priority] =
        ["target", "tenant", "priority"].map(|it| text(&command["call"][it]));
    let (mut sent, mut errors) = (0, 0);
    while Instant::now() < until {
        let call = Call::new(target, tenant, priority).cost("requests", 1);
        let failure = match timeout_at(until, client.admit_wait(&call)).await {
            Ok(Ok(guard)) => {
                let ran = run(guard, text(&command["url"])).await;
                ran.err().map(|error| error.to_string())
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => break,
        };
        if let Some(failure) = failure {
            errors += 1;
            eprintln!("{target} {failure}");
            sleep(ERROR_PAUSE).await;
        } else {
            sent += 1;
        }
    }
    (sent, errors)
}

async fn fleet(client: Client, command: Value) {
    let until = Instant::now() + millis(&command["for_ms"]);
    let mut workers = JoinSet::new();
    for _ in 0..command["workers"].as_u64().unwrap_or(1) {
        workers.spawn(work(client.clone(), command.clone(), until));
    }
    let counts = workers.join_all().await;
    let sent: u64 = counts.iter().map(|(sent, _)| sent).sum();
    let errors: u64 = counts.iter().map(|(_, errors)| errors).sum();
    let answer = json!({"seq": command["seq"], "result": "ok", "sent": sent, "errors": errors});
    println!("{answer}");
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (sender, mut lines) = mpsc::channel::<String>(1);
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lines().map_while(Result::ok);
        input.try_for_each(|line| sender.blocking_send(line))
    });
    let open: Value = serde_json::from_str(&lines.recv().await.unwrap_or_default())?;
    let servers = open["servers"].as_array().into_iter().flatten();
    let options = Options::new(servers.map(text))
        .mode(Mode::Closed)
        .ungated_after(millis(&open["ungated_after_ms"]));
    let client = Client::new(options)?;
    println!("{}", json!({"seq": open["seq"], "result": "ok"}));
    while let Some(line) = lines.recv().await {
        let command: Value = serde_json::from_str(&line)?;
        if command["op"] == "close" {
            client.shutdown().await;
            println!("{}", json!({"seq": command["seq"], "result": "ok"}));
            break;
        }
        tokio::spawn(fleet(client.clone(), command));
    }
    Ok(())
}
