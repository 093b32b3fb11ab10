//! The protocols in which workers reach the [desk](crate::request), one module each.
//!
//! A door only translates. To add one, follow [`unary`]: find out who calls and how long they wait, build a request of the
//! API, call [`Handler::perform`](crate::request::Desk::perform) in a [`road::call`](crate::telemetry::spans::call) span, and translate its
//! response or error. Then give it a route in `server.rs`.

pub(crate) mod admin;
pub(crate) mod metadata;
pub(crate) mod peer;
pub(crate) mod session;
pub(crate) mod unary;
