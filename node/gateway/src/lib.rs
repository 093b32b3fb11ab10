//! The gateway: a reverse proxy in which calls to a provider wait in Weir's queue.
//!
//! A program changes its base URL and its API key, and needs no client of Weir. The gateway holds the providers' keys, so a
//! caller cannot go round a budget. It stores nothing, and is to the cluster a client like any other.
//!
//! # The way of a call
//!
//! 1. The `server` accepts a connection and gives it to one of its threads, on which all its calls then run. It answers probes
//!    itself, and tells when a thread has fallen so far behind that new calls must be shed.
//! 2. [`request`] finds the route in the [`config`], and `keys` says whose key the caller has shown. Only then does the `call`
//!    take room for its body and read it. [`request`] checks the body by the API's `description`, takes the `seal` off each
//!    id of the tenant, and finds the upstreams that may serve it.
//! 3. The `call` waits in the cluster's queue. With its grant it is sent to the `upstream`, which the grant names if the policy
//!    has upstreams. If that fails it or refuses it for now, it waits again, for another if it has one. Until here the caller has
//!    been sent nothing, so any failure can still be a [`refusal`] with its own status.
//! 4. The `relay` passes the upstream's `answer` on as it comes, reads the usage from it, and releases the call before the
//!    caller sees the end.
//! 5. `telemetry` counts and logs the request when it has ended, in whichever way.
//!
//! A caller that hangs up drops whatever its call has become by then. So each step's value knows in its destructor what that
//! means: a place in the queue is given up, an unused grant is refunded, and a call that was sent is billed.
//!
//! [`Gateway`] starts and stops all this. What the threads have in common is `shared`, and [`limits`] has the bounds.

mod answer;
mod call;
pub mod config;
mod description;
mod gateway;
mod keys;
pub mod limits;
// Public only for the fuzzer.
#[doc(hidden)]
pub mod refusal;
mod relay;
// Public only for the fuzzer.
#[doc(hidden)]
pub mod request;
mod seal;
mod server;
mod shared;
mod telemetry;
mod upstream;

pub use config::Config;
pub use gateway::{Gateway, Network, StartError};
pub use telemetry::{link_spans, set_build};
pub use upstream::{Dial, Stream, download};
