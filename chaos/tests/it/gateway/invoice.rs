//! A provider that does what each request's `user` says, and keeps an invoice of what it has generated.

use super::upstream::{PORT, read_request};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use turmoil::net::{TcpListener, TcpStream};

/// Each model with its prices of input and output, in micro-USD for each token.
pub(super) const PRICES: [(&str, u64, u64); 2] = [("usual", 1, 4), ("dear", 10, 1_000)];
/// The provider's limit for each model, in tokens for every ten seconds.
pub(super) const CAP: u64 = 20_000;
/// The events of a stream.
const STEPS: u32 = 4;

/// What each tenant owes, in micro-USD.
pub(super) type Invoice = Rc<RefCell<BTreeMap<String, u64>>>;

pub(super) async fn serve(invoice: Invoice) -> turmoil::Result {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    loop {
        let stream = BufReader::new(listener.accept().await?.0);
        spawn_local(exchange(stream, invoice.clone()));
    }
}

async fn exchange(mut stream: BufReader<TcpStream>, invoice: Invoice) -> io::Result<()> {
    let request = read_request(&mut stream).await?;
    let wish: Value = serde_json::from_str(request["user"].as_str().unwrap())?;
    let lasts = Duration::from_millis(wish["ms"].as_u64().unwrap());
    if let Some(field) = wish["refuse"].as_str() {
        sleep(lasts).await;
        let error =
            json!({"error": {"message": format!("{field}: Extra inputs are not permitted")}});
        return whole(&mut stream, 400, &error).await;
    }
    let (_, of_input, of_output) = PRICES
        .into_iter()
        .find(|it| request["model"] == it.0)
        .unwrap();
    let input = request["messages"][0]["content"].as_str().unwrap().len() as u64 / 4;
    if input > CAP {
        sleep(lasts).await;
        let error = json!({"error": {"message": "Request too large for this model"}});
        return whole(&mut stream, 429, &error).await;
    }
    let output = wish["output"].as_u64().unwrap();
    let bill = |micro_usd| {
        *invoice
            .borrow_mut()
            .entry(wish["tenant"].as_str().unwrap().into())
            .or_default() += micro_usd
    };
    let usage = json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": input + output});
    bill(input * of_input);
    if request["stream"] != true {
        bill(output * of_output);
        sleep(lasts).await;
        return whole(
            &mut stream,
            200,
            &json!({"choices": [{"finish_reason": "stop"}], "usage": usage}),
        )
        .await;
    }
    stream
        .write_all(
            b"HTTP/1.1 200 -\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n",
        )
        .await?;
    for step in 1..=u64::from(STEPS) {
        // Nearly all of the output is reasoning, which no event shows. A closed connection stops it.
        if timeout(lasts / STEPS, stream.read_u8()).await.is_ok() {
            return Ok(());
        }
        let until = |step| output * step / u64::from(STEPS);
        bill((until(step) - until(step - 1)) * of_output);
        let event = json!({"choices": [{"delta": {"content": "a"}}]});
        stream
            .write_all(format!("data: {event}\n\n").as_bytes())
            .await?;
    }
    let (stop, usage) = (
        json!({"choices": [{"delta": {}, "finish_reason": "stop"}]}),
        json!({"choices": [], "usage": usage}),
    );
    stream
        .write_all(format!("data: {stop}\n\ndata: {usage}\n\ndata: [DONE]\n\n").as_bytes())
        .await
}

async fn whole(stream: &mut BufReader<TcpStream>, status: u16, body: &Value) -> io::Result<()> {
    let body = body.to_string();
    let head = "content-type: application/json\r\nconnection: close";
    let text = format!(
        "HTTP/1.1 {status} -\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(text.as_bytes()).await
}
