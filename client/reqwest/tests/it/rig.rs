//! A provider whose answers the test writes, chunk by chunk, and a gated client for it.

use crate::cluster::fake::Fake;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware, RequestBuilder};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use weir_client::{Client, Options};
use weir_proto::v1::{ProviderResponse, ReleaseRequest};
use weir_reqwest::WeirMiddleware;

pub(crate) const PROMPT: &str =
    r#"{"model":"gpt-5","messages":[{"role":"user","content":"a secret"}],"max_tokens":100}"#;
/// Long enough for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Provider {
    /// Without one, a request gets no answer.
    answers: VecDeque<Response>,
    pub(crate) bodies: Vec<Bytes>,
}

pub(crate) struct Rig {
    pub(crate) fake: Fake,
    pub(crate) weir: Client,
    pub(crate) http: ClientWithMiddleware,
    pub(crate) host: String,
    pub(crate) provider: Arc<Mutex<Provider>>,
}

impl Rig {
    pub(crate) async fn start() -> Rig {
        Rig::with(|it| it.try_timeout(PATIENCE).answer_within(PATIENCE)).await
    }

    pub(crate) async fn with(options: impl FnOnce(Options) -> Options) -> Rig {
        let fake = Fake::start();
        fake.world().reply_window_us = 10_000_000;
        let weir = Client::new(options(fake.options())).unwrap();
        let provider = Arc::new(Mutex::new(Provider::default()));
        let shared = provider.clone();
        let answer = move |body: Bytes| async move {
            shared.lock().unwrap().bodies.push(body);
            let answer = shared.lock().unwrap().answers.pop_front();
            match answer {
                Some(answer) => answer,
                None => std::future::pending().await,
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap().to_string();
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        Rig {
            http: gated(WeirMiddleware::new(weir.clone(), "llm").tenant("acme")),
            fake,
            weir,
            host,
            provider,
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/v1/chat/completions?x=1", self.host)
    }

    pub(crate) fn chat(&self) -> RequestBuilder {
        self.http.post(self.url()).body(PROMPT)
    }

    pub(crate) fn answer(&self, status: u16, headers: &[(&str, &str)], body: impl Into<Body>) {
        let mut answer = Response::builder().status(status);
        for (name, value) in headers {
            answer = answer.header(*name, *value);
        }
        let answer = answer.body(body.into()).unwrap();
        self.provider.lock().unwrap().answers.push_back(answer);
    }

    /// Answers with the chunks that are sent. An error breaks the connection.
    pub(crate) fn stream(&self, status: u16) -> mpsc::Sender<io::Result<Bytes>> {
        let (chunks, body) = mpsc::channel(4);
        self.answer(status, &[], Body::from_stream(ReceiverStream::new(body)));
        chunks
    }

    pub(crate) fn requests(&self) -> usize {
        self.provider.lock().unwrap().bodies.len()
    }

    /// All releases, once those that are under way have arrived.
    pub(crate) async fn releases(&self) -> Vec<ReleaseRequest> {
        until(|| self.weir.stats().releases_pending == 0).await;
        self.fake.world().releases.clone()
    }

    /// The response in the only release.
    pub(crate) async fn released(&self) -> ProviderResponse {
        let [release] = self.releases().await.try_into().unwrap();
        release.response.unwrap()
    }
}

pub(crate) fn gated(middleware: WeirMiddleware) -> ClientWithMiddleware {
    let plain = reqwest::Client::builder().no_proxy().build().unwrap();
    ClientBuilder::new(plain).with(middleware).build()
}

pub(crate) async fn until(is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}
