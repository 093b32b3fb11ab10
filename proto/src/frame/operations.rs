//! What a client sends.

use super::Encoded;
use super::writer::Writer;
use crate::v1;
use prost::encoding::{fixed64, string};

/// Initial room for an operation: that of a typical ask.
const OPERATION_BYTES: usize = 160;
/// The room that an operation keeps for the next one: that of a long ask, but not of a provider's response.
const OPERATION_BYTES_KEPT: usize = 1024;

/// The fields of [`v1::AdmitRequest`] that all asks of one call share, apart from its id. Maps come in order of their keys.
#[expect(missing_docs, reason = "the schema describes them")]
pub trait CallTerms {
    fn target(&self) -> &str;
    fn tenant(&self) -> &str;
    fn priority(&self) -> &str;
    fn cost(&self) -> impl ExactSizeIterator<Item = (&str, u64)>;
    fn cost_max(&self) -> impl ExactSizeIterator<Item = (&str, u64)>;
    fn labels(&self) -> impl ExactSizeIterator<Item = (&str, &str)>;
    fn dry_run(&self) -> bool;
    fn calls(&self) -> u32;
    fn with_remaining(&self) -> bool;
    /// The fields `upstreams`, `avoid` and `affinity`; `None` if the call sets none of them.
    fn routing(&self) -> Option<(&[String], &[String], u64)> {
        None
    }
    fn sends_heartbeats(&self) -> bool {
        false
    }
}

impl CallTerms for v1::AdmitRequest {
    fn target(&self) -> &str {
        &self.target
    }

    fn tenant(&self) -> &str {
        &self.tenant
    }

    fn priority(&self) -> &str {
        &self.priority
    }

    fn cost(&self) -> impl ExactSizeIterator<Item = (&str, u64)> {
        self.cost.iter().map(|(name, units)| (&**name, *units))
    }

    fn cost_max(&self) -> impl ExactSizeIterator<Item = (&str, u64)> {
        self.cost_max.iter().map(|(name, units)| (&**name, *units))
    }

    fn labels(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.labels.iter().map(|(name, value)| (&**name, &**value))
    }

    fn dry_run(&self) -> bool {
        self.dry_run
    }

    fn calls(&self) -> u32 {
        self.calls
    }

    fn with_remaining(&self) -> bool {
        self.with_remaining
    }

    fn sends_heartbeats(&self) -> bool {
        self.sends_heartbeats
    }

    fn routing(&self) -> Option<(&[String], &[String], u64)> {
        let is_set = !self.upstreams.is_empty() || !self.avoid.is_empty() || self.affinity != 0;
        is_set.then_some((&self.upstreams[..], &self.avoid[..], self.affinity))
    }
}

/// The fields of [`v1::AdmitRequest`] in which the asks of one call differ.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "the schema describes them")]
pub struct AskNumbers {
    pub attempt: u64,
    pub ask: u32,
    pub deadline_us: u64,
    pub wake: bool,
    pub answer_within_us: u64,
}

impl AskNumbers {
    /// The numbers of a request.
    pub fn of(request: &v1::AdmitRequest) -> AskNumbers {
        // Every field is named, so that a new one cannot be forgotten. The others are the id and the `CallTerms`.
        let &v1::AdmitRequest {
            attempt,
            ask,
            deadline_us,
            wake,
            answer_within_us,
            admission_id: _,
            target: _,
            tenant: _,
            priority: _,
            cost: _,
            cost_max: _,
            labels: _,
            dry_run: _,
            calls: _,
            with_remaining: _,
            upstreams: _,
            avoid: _,
            affinity: _,
            sends_heartbeats: _,
        } = request;
        AskNumbers {
            attempt,
            ask,
            deadline_us,
            wake,
            answer_within_us,
        }
    }

    /// The request with these numbers instead of its own.
    pub fn put_into(self, request: v1::AdmitRequest) -> v1::AdmitRequest {
        let AskNumbers {
            attempt,
            ask,
            deadline_us,
            wake,
            answer_within_us,
        } = self;
        v1::AdmitRequest {
            attempt,
            ask,
            deadline_us,
            wake,
            answer_within_us,
            ..request
        }
    }
}

/// The encoded field `operation` of a [`v1::SessionOperation`]. Its memory serves one operation after another.
#[derive(Debug, Default)]
pub struct Operation(Writer);

/// A request that a session carries.
pub trait SessionMessage {
    /// Makes `operation` this request.
    fn write_to(&self, operation: &mut Operation);
}

impl Operation {
    /// Makes this operation an ask of `call`. The id has to be UTF-8.
    pub fn set_ask(&mut self, call: &impl CallTerms, admission_id: &[u8], numbers: AskNumbers) {
        self.emptied().nested(3, |ask| {
            ask.text(1, call.target());
            ask.text(2, call.tenant());
            ask.text(3, call.priority());
            ask.nested(4, |id| id.raw(admission_id));
            ask.fixed(5, numbers.attempt);
            ask.number(6, numbers.ask);
            for (dimension, units) in call.cost() {
                ask.units(7, dimension, units);
            }
            for (dimension, units) in call.cost_max() {
                ask.units(8, dimension, units);
            }
            for (name, value) in call.labels() {
                ask.nested(9, |label| {
                    label.text(1, name);
                    label.text(2, value);
                });
            }
            ask.number(10, numbers.deadline_us);
            ask.number(11, call.dry_run());
            ask.number(12, numbers.wake);
            ask.number(13, numbers.answer_within_us);
            ask.number(14, call.calls());
            ask.number(15, call.with_remaining());
            if let Some((upstreams, avoid, affinity)) = call.routing() {
                // These keys take two bytes, which the writer leaves to prost.
                string::encode_repeated(16, upstreams, &mut ask.0);
                string::encode_repeated(17, avoid, &mut ask.0);
                if affinity != 0 {
                    fixed64::encode(18, &affinity, &mut ask.0);
                }
            }
            if call.sends_heartbeats() {
                prost::encoding::bool::encode(19, &true, &mut ask.0);
            }
        });
    }

    /// The length of the encoded operation in bytes.
    pub fn size(&self) -> usize {
        self.0.0.len()
    }

    #[inline]
    fn emptied(&mut self) -> &mut Writer {
        if (1..=OPERATION_BYTES_KEPT).contains(&self.0.0.capacity()) {
            self.0.0.clear();
        } else {
            self.0 = Writer::with_capacity(OPERATION_BYTES);
        }
        &mut self.0
    }
}

impl SessionMessage for v1::AdmitRequest {
    fn write_to(&self, operation: &mut Operation) {
        operation.set_ask(self, self.admission_id.as_bytes(), AskNumbers::of(self));
    }
}

impl SessionMessage for v1::ReleaseRequest {
    fn write_to(&self, operation: &mut Operation) {
        operation.emptied().message(4, self);
    }
}

impl SessionMessage for v1::CancelRequest {
    fn write_to(&self, operation: &mut Operation) {
        operation.emptied().message(5, self);
    }
}

impl SessionMessage for v1::ExtendRequest {
    fn write_to(&self, operation: &mut Operation) {
        operation.emptied().message(6, self);
    }
}

/// A [`v1::ClientFrame`] that is being written.
#[derive(Debug)]
pub struct ClientFrame {
    request: Writer,
    start: usize,
}

impl ClientFrame {
    /// An empty frame, with room for about so many operations.
    pub fn with_capacity(operations: usize) -> ClientFrame {
        let mut request = Writer::with_capacity(operations.saturating_mul(OPERATION_BYTES));
        let start = request.open(2);
        ClientFrame { request, start }
    }

    /// Appends a [`v1::SessionOperation`].
    pub fn push(&mut self, sequence: u64, timeout_us: u64, operation: &Operation) {
        self.request.nested(1, |numbered| {
            numbered.number(1, sequence);
            numbered.number(2, timeout_us);
            numbered.raw(&operation.0.0);
        });
    }

    /// The message that carries the frame.
    pub fn finish(mut self) -> Encoded<v1::SessionRequest> {
        self.request.close(self.start);
        Encoded::new(self.request.0)
    }
}
