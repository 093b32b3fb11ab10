//! Reads the command line, with the same habits for every flag: spaces and stray commas in a list do not count, and an
//! empty variable counts as unset.
//!
//! clap splits a list before a flag's parser sees it, and no parser can drop an item. So lists are tidied beforehand, here
//! for every flag that has a `value_delimiter`.

use clap::{Arg, Command, Parser};
use std::ffi::OsString;
use weir_node::list;

/// Like [`Parser::parse`]: it exits after printing help or an error.
pub(crate) fn parse<T: Parser>() -> T {
    let mut command = with_tidy_variables(T::command());
    let words = with_tidy_lists(&command, std::env::args_os());
    let mut matches = command
        .try_get_matches_from_mut(words)
        .unwrap_or_else(|error| error.exit());
    T::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.format(&mut command).exit())
}

/// The list without spaces and empty items. One without any item is left to the flag's parser, which refuses it: `--join`
/// with the output of a command that has failed must not found a cluster.
fn tidy(list: &str) -> String {
    Vec::from_iter(list::items(list)).join(",")
}

fn with_tidy_variables(command: Command) -> Command {
    let read = |arg: Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        match value.as_ref().and_then(|value| value.to_str()) {
            Some(value) if value.trim().is_empty() => arg.env(None),
            Some(list) if arg.get_value_delimiter().is_some() && tidy(list) != list => {
                // clap keeps only static texts.
                arg.env(None).default_value(&*tidy(list).leak())
            }
            Some(_) | None => arg,
        }
    };
    command.mut_args(read).mut_subcommands(with_tidy_variables)
}

/// The words of a command line, beginning with the program's name, with every list tidied.
fn with_tidy_lists(
    mut command: &Command,
    words: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut tidied = Vec::from_iter(words.next());
    // The flags of inner commands come last.
    let mut flags = Vec::from_iter(command.get_arguments());
    // The flag whose value is the next word.
    let mut open: Option<&Arg> = None;
    for word in words.by_ref() {
        let (owner, mut changed) = (open.take(), None);
        let find = |name: &str| {
            flags
                .iter()
                .copied()
                .rfind(|it| it.get_long() == Some(name))
        };
        let is_list = |flag: &Arg| flag.get_value_delimiter().is_some();
        let text = word.to_str().unwrap_or_default();
        if text == "--" {
            tidied.push(word);
            break;
        } else if let Some(flag) = text.strip_prefix("--") {
            match flag.split_once('=') {
                Some((name, list)) if find(name).is_some_and(is_list) => {
                    changed = Some(format!("--{name}={}", tidy(list)));
                }
                Some(_) => {}
                None => open = find(flag).filter(|flag| flag.get_action().takes_values()),
            }
        } else if let Some(flag) = owner {
            changed = word.to_str().filter(|_| is_list(flag)).map(tidy);
        } else if let Some(inner) = command.find_subcommand(text) {
            command = inner;
            flags.extend(inner.get_arguments());
        }
        tidied.push(changed.map_or(word, OsString::from));
    }
    tidied.extend(words);
    tidied
}
