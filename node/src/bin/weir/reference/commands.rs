//! `docs/reference/cli.md`, from the definition of the command line and the lines of `examples.txt`.
//!
//! The explanations of columns are left to `--help`, where the reader has the table at hand.

use super::page::{self, code, sentence, table};
use clap::builder::StyledStr;
use clap::{Arg, Command};
use weir_node::exit::EXIT_CODES;

/// One command line on each line. `docs/tests/test_reference.py` has the program parse them.
const EXAMPLES: &str = include_str!("examples.txt");

/// A command, and the earlier command under which the page explains the flags that both have.
const SHARED_FLAGS: [(&str, &str); 5] = [
    ("weir restore", "weir server"),
    ("weir recover", "weir server"),
    ("weir ctl rollback", "weir ctl apply"),
    ("weir ctl prices import", "weir ctl apply"),
    ("weir ctl explain", "weir ctl admit"),
];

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
    /// The examples of this command, without those of the commands below it.
    fn examples(&self, all: &[Entry<'_>]) -> String {
        let mut text = String::new();
        for line in EXAMPLES.lines() {
            let words = format!("{line} ");
            let owner = all
                .iter()
                .rfind(|it| words.starts_with(&format!("{} ", it.path)));
            if owner.expect(line).path == self.path {
                text += &format!("$ {line}\n");
            }
        }
        text
    }

    /// The list of its arguments, and a line that names those which an earlier command explains.
    fn arguments_text(&self, all: &[Entry<'_>]) -> String {
        let pair = SHARED_FLAGS.iter().find(|pair| pair.0 == self.path);
        let earlier = pair.map_or("", |pair| pair.1);
        let mut explained = Vec::<String>::new();
        for entry in all.iter().filter(|it| it.path == earlier) {
            explained.extend(entry.arguments.iter().copied().map(argument_item));
        }
        let (mut text, mut shared) = (String::new(), Vec::<String>::new());
        for arg in self.arguments.iter().copied() {
            let item = argument_item(arg);
            if !arg.is_positional() && explained.contains(&item) {
                let long = format!("--{}", arg.get_long().unwrap());
                shared.extend(spellings(arg, long));
            } else {
                text += &item;
            }
        }
        if !shared.is_empty() {
            let link = format!("[`{earlier}`](#{})", earlier.replace(' ', "-"));
            text += &format!("\nIt also takes these flags of {link}: {}.", code(shared));
        }
        text
    }

    fn section(&self, all: &[Entry<'_>]) -> String {
        let command = self.command;
        let level = if self.path.split(' ').count() > 2 {
            "###"
        } else {
            "##"
        };
        let about = prose(command.get_long_about().or(command.get_about()));
        let mut blocks = vec![format!("{level} `{}`", self.path), about];
        let aliases = code(command.get_visible_aliases());
        if !aliases.is_empty() {
            blocks.push(format!("This command is also called {aliases}."));
        }
        let examples = self.examples(all);
        if examples.is_empty() {
            assert!(
                command.has_subcommands(),
                "add {} to examples.txt",
                self.path
            );
        } else {
            blocks.push(format!("```console\n{examples}```"));
        }
        if !self.arguments.is_empty() {
            blocks.push(self.arguments_text(all));
        }
        if self.arguments.iter().any(|arg| arg.is_global_set()) {
            let global = self.arguments.iter().filter(|arg| arg.is_global_set());
            let flags = code(global.filter_map(|arg| Some(format!("--{}", arg.get_long()?))));
            blocks.push(format!("Every command below this one also takes {flags}."));
        }
        let blocks = blocks
            .iter()
            .map(|block| format!("{}\n\n", block.trim_end()));
        blocks.collect()
    }
}

/// An argument's short flag, this name, and its aliases.
fn spellings(arg: &Arg, name: String) -> Vec<String> {
    let short = arg.get_short().map(|letter| format!("-{letter}"));
    let aliases = arg.get_visible_aliases().unwrap_or_default();
    let aliases = aliases.iter().map(|alias| format!("--{alias}"));
    Vec::from_iter(short.into_iter().chain([name]).chain(aliases))
}

/// An item of a Markdown list, which `.ci/checkers/list_references.py` reads too.
fn argument_item(arg: &Arg) -> String {
    let mut text = format!("- {}", code(spellings(arg, arg.to_string())));
    if arg.is_required_set() && !arg.is_positional() {
        text += " (required)";
    }
    let meaning = prose(arg.get_long_help().or(arg.get_help()));
    assert!(!meaning.is_empty(), "{arg} has no help");
    text += &format!(": {meaning}");

    let values = arg.get_possible_values();
    let has_explained_values = values.iter().any(|value| value.get_help().is_some());
    if !has_explained_values && !values.is_empty() {
        text += &format!(" One of {}.", code(values.iter().map(|it| it.get_name())));
    }
    let default = code(arg.get_default_values().iter().map(|it| it.display()));
    if !default.is_empty() && arg.get_action().takes_values() && !arg.is_hide_default_value_set() {
        text += &format!(" Default: {default}.");
    }
    if has_explained_values {
        for value in &values {
            text += &format!("\n  - `{}`: {}", value.get_name(), prose(value.get_help()));
        }
    }
    text + "\n"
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
    let commands: String = entries.iter().map(|it| it.section(&entries)).collect();
    let parts = [
        ("exit codes", exit_codes()),
        ("variables", variables(&entries)),
        ("commands", commands),
    ];
    page::check("cli.md", &parts);
}
