//! TODO-TEACH

pub mod list;
pub mod plural;
pub mod toml_text;
