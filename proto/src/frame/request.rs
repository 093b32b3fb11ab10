//! How a node reads what a client sends.

use super::reader::{Entries, Value, fields, label, once, only, text, units};
use super::{AskNumbers, Encoded};
use crate::call::{Numbered, Requested};
use crate::convert::RequestContext;
use crate::convert::call::admit::{AskFields, read_fields};
use crate::name_cache::NameCache;
use crate::v1::{self, session_request};
use prost::{DecodeError, Message};
use weir_admission::Admit;

/// A [`v1::SessionRequest`].
#[derive(Debug, PartialEq)]
pub enum Request {
    /// The first message.
    Hello(v1::ClientHello),
    /// The operations of a frame.
    Frame(Vec<Numbered>),
}

impl From<v1::SessionOperation> for Numbered {
    fn from(message: v1::SessionOperation) -> Numbered {
        Numbered {
            sequence: message.sequence,
            timeout_us: message.timeout_us,
            operation: Requested::Unchecked(message.operation.map(|it| Box::new(it.into()))),
        }
    }
}

/// Reads the messages of one caller.
pub struct RequestReader<'a> {
    /// Names that it may have used before.
    pub names: &'a mut NameCache,
    /// Who sends them.
    pub context: RequestContext<'a>,
    /// True if it may name this target and this tenant.
    pub allows: &'a dyn Fn(&str, &str) -> bool,
}

impl RequestReader<'_> {
    /// Reads a message; `None` for a kind that this node does not know.
    ///
    /// # Errors
    /// Those of prost, for bytes that are no [`v1::SessionRequest`].
    pub fn read(
        &mut self,
        message: &Encoded<v1::SessionRequest>,
    ) -> Result<Option<Request>, DecodeError> {
        if let Some(operations) = only(2, message.bytes()).and_then(|frame| self.frame(frame)) {
            return Ok(Some(Request::Frame(operations)));
        }
        let message = v1::SessionRequest::decode(message.bytes())?.message;
        Ok(message.map(|message| match message {
            session_request::Message::Hello(hello) => Request::Hello(hello),
            session_request::Message::Frame(frame) => {
                Request::Frame(frame.operations.into_iter().map(Numbered::from).collect())
            }
        }))
    }

    fn frame(&mut self, frame: &[u8]) -> Option<Vec<Numbered>> {
        let mut operations = Vec::new();
        fields(frame, |field, value| {
            let (1, Value::Bytes(bytes)) = (field, value) else {
                return None;
            };
            let decoded = || v1::SessionOperation::decode(bytes).ok().map(Numbered::from);
            operations.push(self.numbered_ask(bytes).or_else(decoded)?);
            Some(())
        })?;
        Some(operations)
    }

    fn numbered_ask(&mut self, operation: &[u8]) -> Option<Numbered> {
        let (mut sequence, mut timeout_us, mut ask) = (0, 0, None);
        fields(operation, |field, value| {
            match (field, value) {
                (1, Value::Number(number)) => sequence = number,
                (2, Value::Number(us)) => timeout_us = us,
                (3, Value::Bytes(bytes)) => once(&mut ask, bytes)?,
                _ => return None,
            }
            Some(())
        })?;
        let operation = Requested::Checked(Box::new(self.ask(ask?)?));
        Some(Numbered {
            sequence,
            timeout_us,
            operation,
        })
    }

    fn ask(&mut self, ask: &[u8]) -> Option<Admit> {
        let [mut target, mut tenant, mut priority, mut admission_id] = [""; 4];
        let (mut cost, mut cost_max, mut labels) =
            (Entries::default(), Entries::default(), Entries::default());
        let (mut numbers, mut dry_run, mut calls) = (AskNumbers::default(), false, 0);
        fields(ask, |field, value| {
            match (field, value) {
                (1, Value::Bytes(bytes)) => target = text(bytes)?,
                (2, Value::Bytes(bytes)) => tenant = text(bytes)?,
                (3, Value::Bytes(bytes)) => priority = text(bytes)?,
                (4, Value::Bytes(bytes)) => admission_id = text(bytes)?,
                (5, Value::Fixed(attempt)) => numbers.attempt = attempt,
                (6, Value::Number(ask)) => numbers.ask = ask.try_into().ok()?,
                (7, Value::Bytes(entry)) => cost.insert(units(entry)?)?,
                (8, Value::Bytes(entry)) => cost_max.insert(units(entry)?)?,
                (9, Value::Bytes(entry)) => labels.insert(label(entry)?)?,
                (10, Value::Number(us)) => numbers.deadline_us = us,
                (11, Value::Number(flag)) => dry_run = flag != 0,
                (12, Value::Number(flag)) => numbers.wake = flag != 0,
                (13, Value::Number(us)) => numbers.answer_within_us = us,
                (14, Value::Number(number)) => calls = number.try_into().ok()?,
                _ => return None,
            }
            Some(())
        })?;
        let is_ascii = [target, tenant, priority]
            .iter()
            .all(|name| name.is_ascii())
            && cost.keys_are_ascii()
            && cost_max.keys_are_ascii();
        if !is_ascii || !(self.allows)(target, tenant) {
            return None;
        }
        let (cost, cost_max, labels) = (&cost, &cost_max, &labels);
        let ask = AskFields {
            target,
            tenant,
            priority,
            admission_id,
            cost,
            cost_max,
            labels,
            numbers,
            dry_run,
            calls,
        };
        read_fields(Some(self.names), &ask, self.context).ok()
    }
}
