//! How one request reaches one node, and what its failure means.
//!
//! [`connections`] keeps one HTTP/2 connection per node, secured as [`credentials`] says. On it, the operations of workers share
//! one [`session`], a stream that carries many of them in each frame. Everything else is a unary call; [`rpc`] lists each kind
//! of request with its method and response, and [`operator`] sends those of operators.
//!
//! Nothing here retries by itself. A try that fails becomes a [`failure`], which says what is known: its cause, and whether the
//! request may have taken effect. [`retry`] turns that into the next step, as a pure function, and [`retry_budget`] keeps the
//! retries of all callers from overloading a shard that is already slow. A [`shortage`] in this process is told apart from
//! trouble at the node, because it must not count as an outage.
//!
//! Which node to try is the business of [`crate::routing`]. [`crate::shared`] joins the two.

pub(crate) mod connections;
pub(crate) mod credentials;
pub(crate) mod failure;
pub(crate) mod operator;
pub(crate) mod retry;
pub(crate) mod retry_budget;
pub(crate) mod rpc;
pub(crate) mod session;
pub(crate) mod shortage;
