//! TODO-TEACH

pub mod descriptors;
pub mod listen;
pub mod tls;
