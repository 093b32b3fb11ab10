//! The policy as operators change it and see it. `edit` validates a change and applies it, and `view` describes principals
//! for the API and for the audit trail. `expiry` reads when a token ends, and `room` bounds the policy's bytes.
//! `warnings` tells what may surprise the author of a change. Changes and views are messages of
//! the API; judging a caller needs neither. `dev_gateway` lets the gateway of `weir dev` in.

mod dev_gateway;
mod edit;
pub(super) mod expiry;
pub(super) mod room;
pub(super) mod view;
pub(super) mod warnings;
