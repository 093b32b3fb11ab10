//! The protocols that a node speaks, one module each. A frontend decodes and encodes, and decides nothing.
//!
//! | module | port | serves |
//! |---|---|---|
//! | [`unary`] | client | workers, with one gRPC call for each request |
//! | [`session`] | client | workers, with many requests and their wakes on one gRPC stream |
//! | [`http`] | client | workers, proxies and operators, with JSON |
//! | [`envoy`] | client | Envoy, as its rate limit service |
//! | [`admin`] | client | operators |
//! | [`peer`] | peer | the branches of other nodes |
//! | [`forward`] | peer | nodes that forward for their callers |
//! | [`passed_on`] | peer | nodes that have got the release of a prepaid call which this one started |
//!
//! The [`client_port`] serves the connections of that port, and gives each request to the gRPC services or to the HTTP API.
//!
//! # Adding a frontend for workers
//!
//! Add a module here that does four things with each request. `node/tests/it/frontend/line.rs` is a complete example.
//!
//! 1. Make a [`Credential`](crate::access::Credential) of the bearer token and the connection's certificate, and have
//!    [`Handler::authenticate`](crate::request::Handler::authenticate) turn it into a caller.
//! 2. Put the caller and its deadline into a [`Context`](crate::request::Context). Choose
//!    [`Routing::Forward`](crate::request::Routing::Forward) unless the protocol's clients follow a `NOT_LEADER` hint.
//! 3. Copy the fields into a request of [`weir_proto::call`] without checking them, and call the handler's method for it.
//!    To have it traced, do so in a [`spans::call`](crate::telemetry::spans::call).
//! 4. Encode the outcome or the error. The error's [reason](weir_proto::error::Reason) tells whether to retry.
//!
//! Then start its listener in `server.rs`, with a clone of the handler.
//!
//! The client port is different in one respect. There, a layer authenticates each call before its message is read, by the
//! table in `access/grpc/methods.rs`, and no role permits a path that is not listed. So a service on that port needs a row
//! in the table for each method besides its route in `server.rs`, and in step 1 takes its caller from
//! [`Caller::of`](crate::access::Caller::of).

pub(crate) mod admin;
pub(crate) mod client_port;
pub(crate) mod envoy;
pub(crate) mod forward;
pub(crate) mod http;
pub(crate) mod metadata;
pub(crate) mod passed_on;
pub(crate) mod peer;
pub(crate) mod session;
#[cfg(test)]
mod tests;
mod texts;
pub(crate) mod unary;
