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
use http::response::Parts;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tokio::time::{sleep, timeout};
use weir_client::Handle;
use weir_client::provider::Response;
use weir_client::provider::watched::{Framing, Watched};

/// What an answer says of its response.
enum Progress {
    /// With its id.
    Running(String),
    /// It has been read like the answer to a call without `background`.
    Ended(Box<Response>),
    /// No later answer will tell more.
    Lost,
}

impl Progress {
    fn of(answer: &[u8], mut reader: Response) -> Option<Progress> {
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_slice(answer).ok()?;
        let text = |name: &str| serde_json::from_str::<String>(members.get(name)?.get()).ok();
        if matches!(&*text("status")?, "queued" | "in_progress") {
            return text("id").map(Progress::Running);
        }
        // With this member, the bill would wait for a further report.
        members.remove("background");
        reader.feed(&serde_json::to_vec(&members).ok()?);
        reader.end();
        Some(Progress::Ended(Box::new(reader)))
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
    /// Reads the first answer, releases the call with it, and begins to follow its response.
    pub(crate) async fn follow(self, head: &Parts, body: &mut Watched<Source>) {
        let (flight, worker) = (&self.flight, self.flight.worker.clone());
        body.read_ahead(JOB_ANSWER_BYTES_MAX, flight.silence).await;
        let first = Bytes::from(body.bytes_ahead());
        let reader = || flight.reader(head.status, &head.headers);
        let (read, poll) = match self.progress(first, reader()).await {
            Progress::Lost => return,
            Progress::Ended(read) => (*read, None),
            Progress::Running(id) => (reader().in_background(), self.poll_for(&id)),
        };
        let mut call = Watched::new(
            Empty::new(),
            body.running().take(),
            read,
            false,
            Framing::Protocol,
        );
        let Some(release) = call.running().release() else {
            return;
        };
        let room = worker.shared.jobs.clone().try_acquire_owned().ok();
        if poll.is_some()
            && room.is_none()
            && let Some(missed) = worker.shared.warnings.due("jobs")
        {
            tracing::warn!(
                missed,
                "too many responses run in the background, so a further one is billed at an estimate; add gateways"
            );
        }
        worker.spawn(async move {
            release.await;
            if let Some((poll, _room)) = poll.zip(room) {
                self.correct_bill(&poll).await;
            }
        });
    }

    async fn correct_bill(self, poll: &Uri) {
        let worker = &self.flight.worker;
        // A response can take longer than a drain may.
        let ended = timeout(JOB_FOLLOWED_FOR, self.end(poll));
        let Some(Ok(Some(read))) = worker.closing.run_until_cancelled(ended).await else {
            return;
        };
        let corrected =
            (worker.shared.client).settle_response(&self.target, self.handle, read, [("", 0); 0]);
        if let Err(error) = corrected.await
            && let Some(missed) = worker.shared.warnings.due("correction")
        {
            tracing::warn!(%error, missed, "a response in the background stays billed at an estimate");
        }
    }

    /// Where the response is fetched; `None` unless its `id` can stand in a path.
    fn poll_for(&self, id: &str) -> Option<Uri> {
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'-');
        let uri = self.request.uri();
        let query = uri.query().map(|it| format!("?{it}")).unwrap_or_default();
        let poll = format!("{}/{id}{query}", uri.path()).try_into().ok();
        poll.filter(|_| !id.is_empty() && id.bytes().all(is_plain))
    }

    /// The response once it has ended; `None` if it is lost.
    async fn end(&self, poll: &Uri) -> Option<Response> {
        loop {
            sleep(JOB_POLL_PAUSE_MIN.max(self.flight.elapsed() / JOB_POLL_PAUSE_DIVISOR)).await;
            match timeout(JOB_POLL_WITHIN, self.fetch(poll)).await {
                Ok(Some(Progress::Ended(read))) => return Some(*read),
                Ok(Some(Progress::Lost)) => return None,
                Ok(Some(Progress::Running(_)) | None) | Err(_) => {}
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
        // The headers of a fetch tell nothing of the model's limits.
        let reader = flight.reader(StatusCode::OK, &HeaderMap::new());
        Some(self.progress(answer, reader).await)
    }

    async fn progress(&self, answer: Bytes, reader: Response) -> Progress {
        let read = move || Ok(Progress::of(&answer, reader));
        let read = off_thread(&self.flight.worker, read).await;
        read.ok().flatten().unwrap_or(Progress::Lost)
    }
}
