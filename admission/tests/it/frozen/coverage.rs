//! The frozen states of formats 4 to 6 leave no stored field and no variant out.
//!
//! A field that is always zero could be dropped, and two that are always equal could be swapped, without any change in
//! the frozen bytes. So the lists of stored fields are read from the source, and compared with what the states show of
//! themselves through `Debug`. `fixtures/coverage.txt` adds what is encoded by hand, and excuses what takes no bytes.

use super::FIXTURES;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use weir_admission::{Rules, State};

/// The versions whose frozen states count. Each format only adds to the one before, so a field needs a value in only one of them.
const FROZEN: [Rules; 3] = [Rules::V4, Rules::V5, Rules::V6];

/// A value as `{:#?}` prints it.
#[derive(Default, PartialEq)]
struct Value<'a> {
    /// The field that has it, if any.
    field: &'a str,
    /// Its type or variant, or all of it.
    name: &'a str,
    parts: Vec<Value<'a>>,
}

/// The stored fields, by the names of their types. Some names are used twice.
type Stored = BTreeMap<String, Vec<Vec<String>>>;

impl<'a> Value<'a> {
    fn parse(text: &'a str) -> Value<'a> {
        let mut open = vec![Value::default()];
        for line in text.lines() {
            let mut line = line.trim().trim_end_matches(',');
            if let Some(rest) = line.strip_prefix(['}', ')', ']']) {
                let closed = open.pop().unwrap();
                open.last_mut().unwrap().parts.push(closed);
                // The key of a map is followed by its value.
                line = rest.trim_start_matches(": ");
            }
            let (field, head) = line.rsplit_once(": ").unwrap_or(("", line));
            let opened = head.strip_suffix(['{', '(', '[']);
            let value = Value {
                field,
                name: opened.unwrap_or(head).trim(),
                parts: Vec::new(),
            };
            if opened.is_some() {
                open.push(value);
            } else if !line.is_empty() {
                open.last_mut().unwrap().parts.push(value);
            }
        }
        open.remove(0)
    }

    fn is_blank(&self) -> bool {
        if self.parts.is_empty() {
            return ["0", "false", "None", "[]", "{}"].contains(&self.name);
        }
        self.name != "Some" && self.parts.iter().all(Value::is_blank)
    }

    /// Notes `Variant`, `Type.field` unless that is blank, `Type.field=Variant`, and `Type.one~other` if the two differ.
    fn note(&self, stored: &Stored, seen: &mut BTreeSet<String>) {
        let owner = self.name;
        seen.insert(owner.to_owned());
        for part in &self.parts {
            part.note(stored, seen);
            if part.field.is_empty() || part.is_blank() {
                continue;
            }
            let inner = part.parts.first().filter(|_| part.name == "Some");
            let (field, variant) = (part.field, inner.unwrap_or(part).name);
            seen.insert(format!("{owner}.{field}"));
            seen.insert(format!("{owner}.{field}={variant}"));
        }
        if stored.contains_key(owner) {
            for (one, other) in pairs(&self.parts) {
                if (one.name, &one.parts) != (other.name, &other.parts) {
                    seen.insert(pair(owner, one.field, other.field));
                }
            }
        }
    }
}

fn pairs<T>(list: &[T]) -> Vec<(&T, &T)> {
    let each = list.iter().enumerate();
    each.flat_map(|(nth, one)| list[..nth].iter().map(move |other| (one, other)))
        .collect()
}

fn pair(owner: &str, one: &str, other: &str) -> String {
    format!("{owner}.{}~{}", one.min(other), one.max(other))
}

fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in folder.read_dir().unwrap().map(|it| it.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

/// For each use of a macro in the source: the type that it names, and the words between its braces.
fn declared(name: &str) -> Vec<(String, Vec<String>)> {
    let words = |text: &str| -> Vec<String> {
        let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
        let words = words.filter(|word| word.starts_with(char::is_alphabetic));
        words.map(str::to_owned).collect()
    };
    let mut found = Vec::new();
    for path in files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "rs") {
        let source = std::fs::read_to_string(path).unwrap();
        for rest in source.split(&format!("\n{name}!(")).skip(1) {
            let (head, rest) = rest.split_once('{').unwrap();
            let (list, _) = rest.split_once('}').unwrap();
            found.push((words(head).remove(0), words(list)));
        }
    }
    assert!(!found.is_empty(), "the source never uses {name}");
    found
}

/// The fields that the format of these rules stores.
fn stored(rules: Rules) -> Stored {
    let next = format!("V{}", rules.number() + 1);
    let mut stored = Stored::new();
    for (owner, mut fields) in [declared("canonical"), declared("stored_fields")].concat() {
        let later = fields.iter().position(|word| *word == next);
        fields.truncate(later.unwrap_or(fields.len()));
        // The others mark versions.
        fields.retain(|word| word.starts_with(char::is_lowercase));
        stored.entry(owner).or_default().push(fields);
    }
    stored
}

/// The entries of `coverage.txt` that follow this word.
fn listed(word: &str) -> Vec<String> {
    let text = std::fs::read_to_string(format!("{FIXTURES}/coverage.txt")).unwrap();
    let lines = text.lines().filter_map(|line| line.strip_prefix(word));
    let entries = lines.flat_map(str::split_whitespace);
    entries.map(str::to_owned).collect()
}

/// What the states have to show of these fields, in the notation of [`Value::note`].
fn needed(stored: &Stored) -> Vec<String> {
    let (mut needed, excused) = (listed("need "), listed("excuse "));
    let tags = declared("canonical_tags").into_iter();
    needed.extend(
        tags.filter(|(owner, _)| !excused.contains(owner))
            .flat_map(|it| it.1),
    );
    for (owner, lists) in stored.iter().filter(|(it, _)| !excused.contains(*it)) {
        let name = |field: &String| format!("{owner}.{field}");
        for list in lists {
            let fields = Vec::from_iter(list.iter().filter(|it| !excused.contains(&name(it))));
            needed.extend(fields.iter().map(|field| name(field)));
            let both = pairs(&fields).into_iter();
            needed.extend(both.map(|(one, other)| pair(owner, one, other)));
        }
    }
    needed
}

#[test]
fn the_newest_states_have_every_stored_field_and_variant() {
    let read = |path| State::decode(&std::fs::read(path).unwrap()).unwrap();
    let states = Vec::from_iter(files(Path::new(FIXTURES), "bin").into_iter().map(read));
    let mut missing = BTreeSet::from_iter(needed(&stored(FROZEN[FROZEN.len() - 1])));
    for rules in FROZEN {
        let (stored, mut seen) = (stored(rules), BTreeSet::new());
        for state in states.iter().filter(|it| it.rules() == rules) {
            Value::parse(&format!("{state:#?}")).note(&stored, &mut seen);
        }
        // A state also shows the fields of later formats, for which it has no bytes.
        for shown in needed(&stored).iter().filter(|it| seen.contains(*it)) {
            missing.remove(shown);
        }
    }
    assert!(missing.is_empty(), "no frozen state shows {missing:?}");
}
