//! `docs/reference/cli.md`, from the definition of the command line.

use super::page::{self, code, sentence, table};
use clap::builder::StyledStr;
use clap::{Arg, Command};
use weir_node::exit::EXIT_CODES;

/// A command, with the arguments that it does not inherit.
struct Entry<'a> {
    /// The command as it is typed, for example `weir ctl member add`.
    path: String,
    command: &'a Command,
    arguments: Vec<&'a Arg>,
}

/// The commands below `parent`, each followed by its own.
fn entries<'a>(path: &str, parent: &'a Command) -> Vec<Entry<'a>> {
    let is_inherited = |arg: &Arg| {
        arg.is_global_set() && parent.get_arguments().any(|it| it.get_id() == arg.get_id())
    };
    let is_own = |arg: &&Arg| !arg.is_hide_set() && arg.get_id() != "help" && !is_inherited(arg);
    let mut all = Vec::new();
    for command in parent.get_subcommands().filter(|it| !it.is_hide_set()) {
        let path = format!("{path} {}", command.get_name());
        let below = entries(&path, command);
        let mut arguments = Vec::from_iter(command.get_arguments().filter(is_own));
        arguments.sort_by_key(|arg| !arg.is_positional());
        all.push(Entry {
            path,
            command,
            arguments,
        });
        all.extend(below);
    }
    all
}

fn prose(help: Option<&StyledStr>) -> String {
    sentence(&help.map(ToString::to_string).unwrap_or_default())
}

impl Entry<'_> {
    fn index_row(&self) -> [String; 2] {
        let link = format!("[`{}`](#{})", self.path, self.path.replace(' ', "-"));
        [link, prose(self.command.get_about())]
    }

    fn section(&self) -> String {
        let command = self.command;
        let level = if self.path.split(' ').count() > 2 {
            "###"
        } else {
            "##"
        };
        let about = prose(command.get_long_about().or(command.get_about()));
        let usage = command.clone().render_usage().to_string();
        let usage = usage.trim_start_matches("Usage:").lines().map(str::trim);
        let mut blocks = vec![
            format!("{level} `{}`", self.path),
            about,
            format!("```text\n{}\n```", Vec::from_iter(usage).join("\n")),
        ];
        let aliases = code(command.get_visible_aliases());
        if !aliases.is_empty() {
            blocks.push(format!("This command is also called {aliases}."));
        }
        if !self.arguments.is_empty() {
            let rows = self.arguments.iter().copied().map(argument_row);
            blocks.push(table(["argument", "default", "meaning"], rows));
        }
        if self.arguments.iter().any(|arg| arg.is_global_set()) {
            let global = self.arguments.iter().filter(|arg| arg.is_global_set());
            let flags = code(global.filter_map(|arg| Some(format!("--{}", arg.get_long()?))));
            blocks.push(format!("Every command below this one also takes {flags}."));
        }
        let after = command.get_after_long_help().or(command.get_after_help());
        let after = after.map(ToString::to_string).filter(|it| it != EXIT_CODES);
        blocks.extend(after.map(|text| format!("```text\n{}\n```", text.trim_end())));
        let blocks = blocks
            .iter()
            .map(|block| format!("{}\n\n", block.trim_end()));
        blocks.collect()
    }
}

fn argument_row(arg: &Arg) -> [String; 3] {
    let short = arg.get_short().map(|letter| format!("-{letter}"));
    let aliases = arg.get_visible_aliases().unwrap_or_default();
    let aliases = aliases.iter().map(|alias| format!("--{alias}"));
    let names = code(short.into_iter().chain([arg.to_string()]).chain(aliases));

    let default = if arg.is_required_set() {
        "required".to_owned()
    } else if arg.get_action().takes_values() && !arg.is_hide_default_value_set() {
        code(arg.get_default_values().iter().map(|it| it.display()))
    } else {
        String::new()
    };

    let mut meaning = prose(arg.get_long_help().or(arg.get_help()));
    assert!(!meaning.is_empty(), "{arg} has no help");
    let values = arg.get_possible_values();
    if values.iter().any(|value| value.get_help().is_some()) {
        for value in &values {
            meaning += &format!("<br>`{}`: {}", value.get_name(), prose(value.get_help()));
        }
    } else if !values.is_empty() {
        meaning += &format!(" One of {}.", code(values.iter().map(|it| it.get_name())));
    }
    [names, default, meaning]
}

fn variables(entries: &[Entry<'_>]) -> String {
    let rows = entries.iter().flat_map(|entry| {
        entry.arguments.iter().filter_map(|arg| {
            let flag = format!("{} --{}", entry.path, arg.get_long()?);
            Some([code([arg.get_env()?.display()]), code([flag])])
        })
    });
    table(["variable", "flag"], rows)
}

fn exit_codes() -> String {
    let (_, list) = EXIT_CODES.trim_end_matches('.').split_once(": ").unwrap();
    let rows = list.split(", ").map(|item| {
        let (number, meaning) = item.split_once(' ').unwrap();
        [number.parse::<u8>().unwrap().to_string(), meaning.into()]
    });
    table(["code", "meaning"], rows)
}

#[test]
fn the_page_has_every_command() {
    let weir = super::weir();
    let entries = entries("weir", &weir);
    let index = table(
        ["command", "what it does"],
        entries.iter().map(Entry::index_row),
    );
    let parts = [
        ("index", index),
        ("exit codes", exit_codes()),
        ("variables", variables(&entries)),
        ("commands", entries.iter().map(Entry::section).collect()),
    ];
    page::check("cli.md", &parts);
}
