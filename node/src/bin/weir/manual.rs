//! Shell completions and manual pages, generated from the command line definition.

use crate::output;
use anyhow::Context as _;
use clap::{Command, ValueEnum};
use clap_mangen::Man;
use std::io;
use std::path::Path;
use weir_node::exit::Exit;

/// A supported shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// For ~/.local/share/bash-completion/completions/weir.
    Bash,
    /// For a file _weir in a directory of $fpath.
    Zsh,
    /// For ~/.config/fish/completions/weir.fish.
    Fish,
}

/// Prints the completion script of a shell.
pub(crate) fn completions(mut weir: Command, shell: Shell) -> anyhow::Result<Exit> {
    let shell = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut weir, "weir", &mut text);
    print(&text)
}

/// Prints weir(1), or writes the pages of all commands into a directory.
pub(crate) fn pages(weir: Command, dir: Option<&Path>) -> anyhow::Result<Exit> {
    let mut command = weir.disable_help_subcommand(true);
    command.build();
    match dir {
        Some(dir) => {
            std::fs::create_dir_all(dir)
                .and_then(|()| write_pages(&command, dir))
                .with_context(|| dir.display().to_string())?;
            Ok(Exit::Success)
        }
        None => print(page(&Man::new(command))?.as_bytes()),
    }
}

/// Writes the pages of a command and its subcommands.
fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    for subcommand in command.get_subcommands() {
        write_pages(subcommand, dir)?;
    }
    let man = Man::new(command.clone());
    std::fs::write(dir.join(man.get_filename()), page(&man)?)
}

/// A page in roff.
fn page(man: &Man) -> io::Result<String> {
    let mut text = Vec::new();
    man.render(&mut text)?;
    let text = String::from_utf8(text).map_err(io::Error::other)?;
    let Some((before, tables)) = text.split_once(EXTRA) else {
        return Ok(text);
    };
    let tables = tables.lines().map(|line| with_columns(line) + "\n");
    Ok(before.to_owned() + EXTRA + &tables.collect::<String>())
}

/// Begins the section with the texts that `--help` shows last: the tables that explain columns.
const EXTRA: &str = ".SH EXTRA\n";
/// Indentation of the rows of these tables, and where their second column begins.
const ROW: usize = 4;
const TEXT: usize = 20;

/// Converts a line of a table that explains columns to roff. Rows become tagged paragraphs, which keep their columns at
/// any width; as plain text they would be filled like prose.
fn with_columns(line: &str) -> String {
    if line.is_empty() {
        return ".PP".to_owned();
    }
    let Some(row) = line.strip_prefix(&" ".repeat(ROW)) else {
        return line.to_owned();
    };
    let width = TEXT - ROW;
    match row.split_at_checked(width) {
        Some((tag, text)) if tag.trim().is_empty() => text.to_owned(),
        Some((tag, text)) if tag.ends_with(' ') => format!(".TP {width}\n{}\n{text}", tag.trim()),
        // The tag has the line to itself.
        Some(_) | None => format!(".TP {width}\n{row}"),
    }
}

/// Prints the output of a command.
pub(crate) fn print(text: &[u8]) -> anyhow::Result<Exit> {
    output::print(text).context("stdout")?;
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::CommandFactory as _;

    #[test]
    fn tables_keep_their_columns() {
        let mut weir = Cli::command();
        weir.build();
        let ctl = weir.find_subcommand("ctl").unwrap();
        let history = ctl.find_subcommand("history").unwrap();
        let page = page(&Man::new(history.clone())).unwrap();
        for row in [
            "\nColumns:\n.TP 16\nTIME (UTC)\nstart of the time step\n",
            "\n.TP 16\nTENANT, PRIORITY\nwith \\-\\-by\n",
            "\n.TP 16\nADMITTED, DEFERRED, REJECTED\nanswers; a waiting call",
        ] {
            assert!(page.contains(row), "{row:?} is missing in\n{page}");
        }
        assert!(!page.contains("\n "), "a row is left:\n{page}");
    }
}
