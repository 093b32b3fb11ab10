//! TODO-TEACH

pub mod client_fleet;
pub mod duplicating_client;
pub mod fleet;
pub mod frames;
pub mod idle_connections;
pub mod overload;
