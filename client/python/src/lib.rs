//! `weir_client._native`: the Rust client for the Python package, whose `_native.pyi` has the types.
//!
//! One thread per process runs connections and timers. It never enters the interpreter, so it can neither deadlock
//! with it nor outlive it harmfully. The futures of callers are polled by the callers: see `operation`.

#![cfg(feature = "extension")]

mod answer;
mod argument;
mod client;
mod dimensions;
mod error;
mod guard;
mod key;
mod limits;
mod log;
mod operation;
mod plain;
mod provider;
mod request;
mod runtime;
mod tenant;

#[pyo3::pymodule]
mod _native {
    #[pymodule_export]
    use crate::{
        answer::Ticket,
        client::{Client, Turn, check_options},
        guard::Guard,
        operation::{Operation, wakeups::Wakeups},
        provider::{Response, estimate},
        runtime::Runtime,
    };

    #[pymodule_export]
    #[allow(non_upper_case_globals, reason = "Python's name for it")]
    const __version__: &str = env!("CARGO_PKG_VERSION");
}

/// Any Python object.
type Value<'py> = pyo3::Bound<'py, pyo3::PyAny>;

/// Locks a mutex whose value is valid at every moment, even after a panic.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
