//! The body of every answer to a caller. Its end is that of the request.

use super::Relay;
use crate::server::OpenRequest;
use crate::telemetry::Record;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// What an answer has after its head.
pub(crate) enum Content {
    Whole(Bytes),
    Relayed(Box<Relay>),
    /// A relayed answer that has broken off.
    Broken,
}

impl Content {
    /// The bytes that are still to come, if that is known.
    pub(crate) fn length(&self) -> Option<u64> {
        match self {
            Content::Whole(bytes) => Some(bytes.len() as u64),
            Content::Relayed(relay) => relay.length.map(|it| it + relay.held.len() as u64),
            Content::Broken => None,
        }
    }
}

pub(crate) struct Reply {
    content: Content,
    /// `None` for a probe.
    record: Option<Record>,
    open: OpenRequest,
}

impl Reply {
    pub(crate) fn new(content: Content, record: Option<Record>, open: OpenRequest) -> Reply {
        Reply {
            content,
            record,
            open,
        }
    }

    /// The next chunk, or `None` at the end. The error says that the answer has broken off, and nothing follows it.
    pub(crate) fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, &'static str>> {
        let chunk = match &mut self.content {
            Content::Whole(bytes) => Ok(Some(std::mem::take(bytes)).filter(|it| !it.is_empty())),
            Content::Relayed(relay) => ready!(relay.poll_chunk(cx)),
            Content::Broken => return Poll::Pending,
        };
        if let Some(record) = &mut self.record {
            match &chunk {
                Ok(chunk) => record.answer_bytes += chunk.as_ref().map_or(0, Bytes::len),
                Err(reason) => record.reason = reason,
            }
        }
        if chunk.is_err() {
            self.content = Content::Broken;
        }
        Poll::Ready(chunk)
    }
}

impl Body for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let reply = self.get_mut();
        let Ok(chunk) = ready!(reply.poll_chunk(cx)) else {
            // After an error, hyper would drop the chunks that it has not written yet, and perhaps the head.
            reply.open.abort();
            return Poll::Pending;
        };
        Poll::Ready(chunk.map(|it| Ok(Frame::data(it))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Whole(bytes) => bytes.is_empty(),
            Content::Relayed(relay) => relay.has_ended(),
            Content::Broken => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        (self.content.length()).map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Content::Relayed(relay) = &mut self.content
            && let (Some(by), Some(record)) = (relay.leave(), &mut self.record)
        {
            record.reason = by.reason();
        }
    }
}
