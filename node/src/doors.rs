//! The protocols in which workers reach the [desk](crate::desk), one module each.
//!
//! A door only translates. To add one, follow [`unary`]: find out who calls and how long they wait, build a request of the
//! API, call [`Desk::perform`](crate::desk::Desk::perform) in a [`road::call`](crate::road::call) span, and translate its
//! response or error. Then give it a route in `server.rs`.

pub(crate) mod link;
pub(crate) mod session;
pub(crate) mod unary;
