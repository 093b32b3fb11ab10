//! How a node reads what a client sends.

use super::Encoded;
use super::ask::AskReader;
use super::reader::{Value, fields, once, only};
use crate::call::{Numbered, Requested};
use crate::convert::RequestContext;
use crate::name_cache::NameCache;
use crate::v1::{self, session_request};
use prost::{DecodeError, Message};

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
    /// The names that the caller may have used before.
    pub names: &'a mut NameCache,
    /// The caller's principal, and the rest of the context of its requests.
    pub context: RequestContext<'a>,
    /// Tells whether the caller may name a target and a tenant.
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
        let (mut operations, mut asks) = (Vec::new(), AskReader::default());
        fields(frame, |field, value| {
            let (1, Value::Bytes(bytes)) = (field, value) else {
                return None;
            };
            let decoded = || v1::SessionOperation::decode(bytes).ok().map(Numbered::from);
            operations.push(self.numbered_ask(&mut asks, bytes).or_else(decoded)?);
            Some(())
        })?;
        Some(operations)
    }

    fn numbered_ask(&mut self, asks: &mut AskReader, operation: &[u8]) -> Option<Numbered> {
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
        let ask = asks.read(ask?, self.names, self.context)?;
        (self.allows)(ask.target.as_str(), ask.tenant.as_str()).then_some(Numbered {
            sequence,
            timeout_us,
            operation: Requested::Checked(ask),
        })
    }
}
