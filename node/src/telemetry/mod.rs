//! TODO-TEACH

pub(crate) mod admin_port;
pub mod health;
pub(crate) mod late_grants;
pub mod logging;
pub mod metrics;
pub mod otlp;
pub(crate) mod scrape;
pub(crate) mod spans;
pub mod traceparent;
