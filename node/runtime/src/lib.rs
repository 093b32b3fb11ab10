//! The parts of the program `weir` that make or serve calls, apart from the node and the gateway.
//!
//! The profiles `release` and `dev` do not optimize the program's own package, so what has to be fast is here: the [`demo`], the
//! [`mock`] provider and the [`traffic`] of `weir dev`, and the allocator. The two mock providers share `mock_api`, and the two
//! fleets call them with `mock_client`.
//!
//! Generic and async code is compiled by the crate that uses it. So the functions that start this work return boxed futures.
#![expect(
    clippy::disallowed_methods,
    reason = "fleets and mocks are not part of a node, and have no host"
)]

#[macro_use]
#[path = "../../src/stderr.rs"]
mod stderr;

pub mod demo;
pub mod mock;
mod mock_api;
mod mock_client;
pub mod traffic;

/// A busy target creates and frees thousands of records per second in random order. This allocator places records of
/// equal size side by side, which saves cache and TLB misses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
