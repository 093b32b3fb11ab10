//! Follows a response that goes on in the background, for its usage.
//!
//! Its first answer has only an id, and its call is released with that, at an estimate. The gateway then fetches the id until the
//! response has ended, and corrects the bill. If it cannot, the estimate stays.

use super::Flight;
use super::source::Source;
use crate::call::off_thread;
use crate::limits::{
    JOB_ANSWER_BYTES_MAX, JOB_FOLLOWED_FOR, JOB_POLL_PAUSE_DIVISOR, JOB_POLL_PAUSE_MIN,
    JOB_POLL_WITHIN,
};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::Deserialize;
use tokio::time::{sleep, timeout};
use weir_client::Handle;
use weir_client::provider::Response;
use weir_client::provider::watched::Watched;

/// What an answer says of its response.
enum Progress {
    /// With its id.
    Running(String),
    /// With the reader of its usage.
    Ended(Box<Response>),
    /// No later answer will tell more.
    Lost,
}

#[derive(Deserialize)]
struct State {
    id: String,
    status: String,
}

impl Progress {
    fn of(answer: &[u8], mut reader: Response) -> Progress {
        let Ok(State { id, status }) = serde_json::from_slice(answer) else {
            return Progress::Lost;
        };
        if matches!(&*status, "queued" | "in_progress") {
            return Progress::Running(id);
        }
        reader.feed(answer);
        reader.end();
        Progress::Ended(Box::new(reader))
    }
}

/// A call that asks for a response in the background.
pub(crate) struct Job {
    pub(crate) flight: Flight,
    /// The head of its request.
    pub(crate) request: Request<()>,
    pub(crate) target: String,
    pub(crate) handle: Handle,
}

impl Job {
    /// Reads the first answer. If its response goes on, this releases the call, and begins to follow that.
    pub(crate) async fn follow(self, body: &mut Watched<Source>) {
        let worker = self.flight.worker.clone();
        body.read_ahead(JOB_ANSWER_BYTES_MAX, self.flight.silence)
            .await;
        let Progress::Running(id) = self.progress(body.bytes_ahead().into()).await else {
            return;
        };
        let Ok(room) = worker.shared.jobs.clone().try_acquire_owned() else {
            return self.give_up("too many run at once; add gateways");
        };
        let Some(poll) = self.poll_for(&id) else {
            return self.give_up("its id cannot stand in a path");
        };
        let Some(release) = body.running().release() else {
            return;
        };
        worker.spawn(async move {
            release.await;
            let corrected = timeout(JOB_FOLLOWED_FOR, self.correct_bill(&poll));
            // A response can take longer than a drain may.
            match self
                .flight
                .worker
                .closing
                .run_until_cancelled(corrected)
                .await
            {
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(why))) => self.give_up(&why),
                Some(Err(_)) => self.give_up("it takes too long"),
                None => self.give_up("the gateway stops"),
            }
            drop(room);
        });
    }

    fn give_up(&self, why: &str) {
        if let Some(missed) = self.flight.worker.shared.warnings.due("job") {
            tracing::warn!(
                why,
                missed,
                "a response in the background stays billed at an estimate"
            );
        }
    }

    /// Where the response is fetched. The caller's other parameters could make that fail.
    fn poll_for(&self, id: &str) -> Option<Uri> {
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'-');
        let uri = self.request.uri();
        let mut parameters = uri.query().unwrap_or_default().split('&');
        let version = parameters.find(|it| it.starts_with("api-version="));
        let query = version.map(|it| format!("?{it}")).unwrap_or_default();
        let poll = format!("{}/{id}{query}", uri.path()).try_into().ok();
        poll.filter(|_| !id.is_empty() && id.bytes().all(is_plain))
    }

    /// Fetches the response until it has ended and the cluster has heard of that. The error is for the log.
    async fn correct_bill(&self, poll: &Uri) -> Result<(), String> {
        let client = &self.flight.worker.shared.client;
        loop {
            sleep(JOB_POLL_PAUSE_MIN.max(self.flight.elapsed() / JOB_POLL_PAUSE_DIVISOR)).await;
            let turn = self.flight.upstream.polls.acquire().await;
            let fetched = timeout(JOB_POLL_WITHIN, self.fetch(poll)).await;
            drop(turn);
            let read = match fetched {
                Ok(Some(Progress::Ended(read))) => *read,
                Ok(Some(Progress::Lost)) => return Err("it cannot be fetched".to_owned()),
                Ok(Some(Progress::Running(_)) | None) | Err(_) => continue,
            };
            let handle = self.handle.clone();
            match client
                .settle_response(&self.target, handle, read, [("", 0); 0])
                .await
            {
                Err(error) if error.is_retryable() => {}
                settled => return settled.map(drop).map_err(|it| it.to_string()),
            }
        }
    }

    /// `None` after a failure that may pass.
    async fn fetch(&self, poll: &Uri) -> Option<Progress> {
        let (flight, mut request) = (&self.flight, Request::new(Bytes::new()));
        *request.method_mut() = Method::GET;
        *request.uri_mut() = poll.clone();
        *request.headers_mut() = self.request.headers().clone();
        request.headers_mut().remove(CONTENT_TYPE);
        let connected = flight.upstream.connect(&flight.worker.pool, request).await;
        let (mut head, body) = connected.ok()?.send().await.ok()?.into_parts();
        match head.status.as_u16() {
            200 => {}
            408 | 429 | 500.. => return None,
            _ => return Some(Progress::Lost),
        }
        let (source, _) = Source::new(body, &mut head.headers, flight.silence);
        let answer = match Limited::new(source, JOB_ANSWER_BYTES_MAX).collect().await {
            Ok(answer) => answer.to_bytes(),
            Err(error) => return error.is::<LengthLimitError>().then_some(Progress::Lost),
        };
        Some(self.progress(answer).await)
    }

    async fn progress(&self, answer: Bytes) -> Progress {
        // The headers of a fetch tell nothing of the model's limits.
        let reader = self.flight.reader(StatusCode::OK, &HeaderMap::new());
        let read = move || Ok(Progress::of(&answer, reader));
        off_thread(&self.flight.worker, read)
            .await
            .unwrap_or(Progress::Lost)
    }
}
