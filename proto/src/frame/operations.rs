//! What a client sends.

use super::Encoded;
use super::writer::Writer;
use crate::v1;

/// Initial room for an operation: that of a typical ask.
const OPERATION_BYTES: usize = 160;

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
    /// Those of a request.
    pub fn of(request: &v1::AdmitRequest) -> AskNumbers {
        let &v1::AdmitRequest {
            attempt,
            ask,
            deadline_us,
            wake,
            answer_within_us,
            ..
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

/// The encoded field `operation` of a [`v1::SessionOperation`].
#[derive(Debug)]
pub struct Operation(Writer);

impl Operation {
    /// The ask `call`, but with this id and these numbers.
    pub fn ask(call: &v1::AdmitRequest, admission_id: &str, numbers: AskNumbers) -> Operation {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::AdmitRequest {
            target,
            tenant,
            priority,
            cost,
            cost_max,
            labels,
            dry_run,
            calls,
            admission_id: _,
            attempt: _,
            ask: _,
            deadline_us: _,
            wake: _,
            answer_within_us: _,
        } = call;
        let mut operation = Writer::with_capacity(OPERATION_BYTES);
        operation.nested(3, |ask| {
            ask.text(1, target);
            ask.text(2, tenant);
            ask.text(3, priority);
            ask.text(4, admission_id);
            ask.fixed(5, numbers.attempt);
            ask.number(6, numbers.ask);
            for (dimension, units) in cost {
                ask.units(7, dimension, *units);
            }
            for (dimension, units) in cost_max {
                ask.units(8, dimension, *units);
            }
            for (name, value) in labels {
                ask.nested(9, |label| {
                    label.text(1, name);
                    label.text(2, value);
                });
            }
            ask.number(10, numbers.deadline_us);
            ask.number(11, *dry_run);
            ask.number(12, numbers.wake);
            ask.number(13, numbers.answer_within_us);
            ask.number(14, *calls);
        });
        Operation(operation)
    }

    /// Its length in bytes.
    pub fn size(&self) -> usize {
        self.0.0.len()
    }

    fn message(field: u8, message: &impl prost::Message) -> Operation {
        let mut operation = Writer::with_capacity(OPERATION_BYTES);
        operation.message(field, message);
        Operation(operation)
    }
}

impl From<&v1::AdmitRequest> for Operation {
    fn from(request: &v1::AdmitRequest) -> Operation {
        Operation::ask(request, &request.admission_id, AskNumbers::of(request))
    }
}

impl From<&v1::ReleaseRequest> for Operation {
    fn from(request: &v1::ReleaseRequest) -> Operation {
        Operation::message(4, request)
    }
}

impl From<&v1::CancelRequest> for Operation {
    fn from(request: &v1::CancelRequest) -> Operation {
        Operation::message(5, request)
    }
}

impl From<&v1::ExtendRequest> for Operation {
    fn from(request: &v1::ExtendRequest) -> Operation {
        Operation::message(6, request)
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
