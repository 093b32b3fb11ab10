//! Tests that keep `docs/reference/cli.md` and `config.md` equal to what the program accepts.
//!
//! They are here because only the program knows its command line. After a change to a command, a flag or `default.toml`,
//! `WEIR_GOLDEN=write cargo test --package weir-node --bin weir reference` rewrites the pages.

mod commands;
mod config;
#[path = "../../../../tests/it/reference/page.rs"]
mod page;

use clap::{Command, CommandFactory as _};

/// The whole command line, without the commands that only print help.
fn weir() -> Command {
    let mut weir = crate::Cli::command().disable_help_subcommand(true);
    weir.build();
    weir
}
