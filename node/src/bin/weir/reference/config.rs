//! `docs/reference/config.md`, from `default.toml` and its comments.

use super::page::{self, code, sentence, table};
use clap::Command;
use std::collections::BTreeSet;
use toml::Value;
use weir_node::config::{DEFAULT_CONFIG, Overlay, RELOADABLE_KEYS, env_overlay};

/// A table of `default.toml`.
struct Section {
    /// The table's header with its brackets.
    header: &'static str,
    comment: String,
    keys: Vec<ConfigKey>,
}

struct ConfigKey {
    name: &'static str,
    /// The default value in TOML.
    default: &'static str,
    comment: String,
}

/// The file line by line, since a TOML parser drops the comments.
fn sections() -> Vec<Section> {
    let (mut sections, mut comment) = (Vec::<Section>::new(), String::new());
    for line in DEFAULT_CONFIG.lines() {
        if let Some(text) = line.strip_prefix('#') {
            comment += text;
            continue;
        }
        let comment = sentence(&std::mem::take(&mut comment));
        if line.starts_with('[') {
            sections.push(Section {
                header: line,
                comment,
                keys: Vec::new(),
            });
        } else if let Some((name, default)) = line.split_once(" = ") {
            sections.last_mut().unwrap().keys.push(ConfigKey {
                name,
                default,
                comment,
            });
        }
    }
    sections
}

impl Section {
    fn name(&self) -> &'static str {
        self.header.trim_matches(['[', ']'])
    }

    /// True for a list of tables, which a variable can set only as a whole.
    fn is_list(&self) -> bool {
        self.header.starts_with("[[")
    }

    fn markdown(&self, server: &Command) -> String {
        let mut text = String::new();
        if self.is_list() {
            let variable = variable(self.name(), "[]");
            text += &format!(
                "{}\n\nEach entry needs all its keys. `{variable}` sets the whole list, as a TOML array of tables.\n\n",
                self.comment
            );
        }
        let rows = self.keys.iter().map(|key| {
            let path = format!("{}.{}", self.name(), key.name);
            assert!(!key.comment.is_empty(), "{path} has no comment");
            let mut meaning = key.comment.clone();
            if RELOADABLE_KEYS.contains(&path.as_str()) {
                meaning += " SIGHUP applies a change.";
            }
            let variable = (!self.is_list()).then(|| variable(&path, key.default));
            [
                code([key.name]),
                type_of(key.default).to_owned(),
                code([key.default]),
                meaning,
                code(variable.into_iter().chain(flag(server, &path))),
            ]
        });
        let headings = ["key", "type", "default", "meaning", "variable, flag"];
        text + &table(headings, rows)
    }
}

fn type_of(default: &str) -> &'static str {
    match default.parse().unwrap() {
        Value::String(_) => "text",
        Value::Integer(_) => "integer",
        Value::Boolean(_) => "boolean",
        Value::Array(_) => "list of texts",
        Value::Float(_) | Value::Datetime(_) | Value::Table(_) => panic!("a new type: {default}"),
    }
}

/// The variable of `section.key`, which must accept this value.
fn variable(path: &str, value: &str) -> String {
    let name = format!("WEIR__{}", path.replace('.', "__").to_uppercase());
    env_overlay([(name.clone().into(), value.into())]).unwrap();
    name
}

/// The flag that sets `section.key`. Its help names the key in parentheses.
fn flag(server: &Command, path: &str) -> Option<String> {
    let mention = format!("({path})");
    let mut flags = server.get_arguments();
    let flag = flags.find(|it| it.get_help().unwrap().to_string().contains(&mention))?;
    Some(format!("--{}", flag.get_long()?))
}

/// The keys that a node accepts where this setting has the key `unknown`. Its refusal lists them.
fn accepted(key: &str, value: &str) -> BTreeSet<String> {
    let refusal = Overlay::default().set("test", key, value).unwrap_err();
    let refusal = refusal.to_string();
    let (_, list) = refusal.split_once("`unknown`, expected").expect(&refusal);
    list.split('`').skip(1).step_by(2).map(Into::into).collect()
}

#[test]
fn the_default_file_has_every_key_that_a_node_accepts() {
    let sections = sections();
    let tables_in = |prefix: &str| {
        let names = sections
            .iter()
            .filter_map(|it| it.name().strip_prefix(prefix));
        BTreeSet::from_iter(names.filter(|it| !it.contains('.')).map(str::to_owned))
    };
    assert_eq!(tables_in(""), accepted("unknown", "0"));
    for section in &sections {
        let name = section.name();
        let mut keys = tables_in(&format!("{name}."));
        keys.extend(section.keys.iter().map(|key| key.name.to_owned()));
        let accepted = if section.is_list() {
            accepted(name, "[{ unknown = 0 }]")
        } else {
            accepted(&format!("{name}.unknown"), "0")
        };
        assert_eq!(keys, accepted, "{name}");
    }
}

#[test]
fn the_page_has_every_key() {
    let weir = super::weir();
    let server = weir.find_subcommand("server").unwrap();
    let sections = sections();
    let parts = Vec::from_iter(sections.iter().map(|it| (it.name(), it.markdown(server))));
    page::check("config.md", &parts);
}
