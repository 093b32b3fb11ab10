//! The protocols of the client port, and how many connections each may have.

use crate::limits::{CONNECTIONS_MANY, HTTP2_CONNECTIONS_MAX, HTTP2_RESERVE_DIVISOR};

/// How a connection over HTTP/2 begins (RFC 9113, 3.4).
pub(crate) const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What a connection speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1, and also whatever is neither protocol, which is then refused as a request.
    Http1,
    /// HTTP/2, which also carries gRPC.
    Http2,
}

impl Protocol {
    /// The protocol of a connection that began with these bytes; `None` if they are too few to tell.
    pub fn of(received: &[u8]) -> Option<Protocol> {
        if received.starts_with(HTTP2_PREFACE) {
            return Some(Protocol::Http2);
        }
        (!HTTP2_PREFACE.starts_with(received)).then_some(Protocol::Http1)
    }

    /// How many of a port's `connections_max` may speak it.
    pub(super) fn places(self, connections_max: usize) -> usize {
        let reserve = CONNECTIONS_MANY.min(connections_max / HTTP2_RESERVE_DIVISOR);
        match self {
            Protocol::Http1 => connections_max - reserve,
            Protocol::Http2 => connections_max.min(HTTP2_CONNECTIONS_MAX),
        }
    }
}
