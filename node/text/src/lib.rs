//! Small helpers for the text that operators read and write, shared by the node and the commands so that all have the same
//! habits: a [`list`] in a flag or a variable, a count with its noun in the singular or [`plural`], a [`span`] of time,
//! CSV for a [`spreadsheet`], and the text of a TOML file with the mistakes that editors put into it ([`toml_text`]).
//! Such text comes from the files and pipes that a command line names ([`file_arg`]).

pub mod file_arg;
pub mod list;
pub mod plural;
pub mod span;
pub mod spreadsheet;
mod toml_screen;
pub mod toml_text;
