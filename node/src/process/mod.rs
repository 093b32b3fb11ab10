//! TODO-TEACH

pub mod cli;
pub mod exit;
pub mod file_arg;
pub(crate) mod full_disk;
pub(crate) mod reload;
pub mod signals;
pub(crate) mod starting;
pub(crate) mod systemd;
