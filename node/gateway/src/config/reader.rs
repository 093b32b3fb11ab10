//! Typed access to the values of the file, each with its line and its key.

use super::{keys, quote};
use crate::limits::CONFIG_OPENINGS_MAX;
use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::fmt::{self, Display};
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::de::{DeTable, DeValue};
use weir_admission::lean::LeanSort as _;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_config::tilde;
use weir_text::span::{parse_span, write_span};
use weir_text::{file_arg, toml_text};

/// Units of sizes, in lower case.
#[rustfmt::skip]
const SIZE_UNITS: [(&str, usize); 7] = [
    ("b", 1), ("kb", 1_000), ("mb", 1_000_000), ("gb", 1_000_000_000), ("kib", 1 << 10), ("mib", 1 << 20), ("gib", 1 << 30),
];

/// A mistake in the gateway's file. It names the file, the line, the key and the remedy, and never a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {message}")]
pub struct ConfigError {
    place: ConfigPlace,
    message: String,
}

/// Where something is written, or would have to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigPlace {
    file: PathBuf,
    line: Option<usize>,
    /// As `table.key`; empty for the file as a whole.
    key: String,
}

impl ConfigPlace {
    pub(super) fn of_file(file: &Path) -> ConfigPlace {
        ConfigPlace {
            file: file.to_owned(),
            line: None,
            key: String::new(),
        }
    }

    pub(super) fn error(&self, message: impl Display) -> ConfigError {
        ConfigError {
            place: self.clone(),
            message: message.to_string(),
        }
    }

    fn child(&self, key: &str, line: Option<usize>) -> ConfigPlace {
        let dot = if self.key.is_empty() { "" } else { "." };
        ConfigPlace {
            file: self.file.clone(),
            line,
            key: format!("{}{dot}{}", self.key, quote::key(key)),
        }
    }
}

impl Display for ConfigPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if let Some(line) = self.line {
            write!(f, ": line {line}")?;
        }
        if !self.key.is_empty() {
            write!(f, ": {}", self.key)?;
        }
        Ok(())
    }
}

/// Decodes a gateway's file, after counting its tables.
///
/// # Errors
/// It may have too many tables, or [`toml_text::decode`] refuses it.
pub fn decode(bytes: &[u8]) -> Result<&str, String> {
    let openings = toml_text::openings(bytes);
    if openings > CONFIG_OPENINGS_MAX {
        return Err(format!(
            "must have at most {CONFIG_OPENINGS_MAX} dots and opening brackets outside strings and comments, has {openings}; \
             divide its routes among several gateways"
        ));
    }
    toml_text::decode(bytes)
}

/// The file, its surroundings, and the warnings so far.
pub(super) struct Source<'a> {
    file: &'a Path,
    text: &'a str,
    /// The offset of each line's end.
    line_ends: Vec<usize>,
    /// Where relative paths begin.
    dir: PathBuf,
    pub(super) variables: &'a [(OsString, OsString)],
    warnings: RefCell<Vec<String>>,
}

impl<'a> Source<'a> {
    pub(super) fn new(
        file: &'a Path,
        text: &'a str,
        variables: &'a [(OsString, OsString)],
    ) -> Source<'a> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        // A pipe has no directory. Links are not resolved, because Kubernetes swaps them.
        let is_pipe = file_arg::is_read_once(file);
        let named = if is_pipe { Path::new("-") } else { file };
        let named = std::path::absolute(named).unwrap_or_else(|_| named.to_owned());
        Source {
            file,
            text,
            line_ends: Vec::from_iter(text.match_indices('\n').map(|it| it.0)),
            dir: named.parent().map(Path::to_owned).unwrap_or_default(),
            variables,
            warnings: RefCell::default(),
        }
    }

    /// The parser's own messages quote the line, so only their last sentence is used.
    pub(super) fn parse(&self) -> Result<DeTable<'a>, ConfigError> {
        let mut place = ConfigPlace::of_file(self.file);
        decode(self.text.as_bytes()).map_err(|it| place.error(it))?;
        let error = match toml_text::parse(self.text) {
            Ok(document) => return Ok(document),
            Err(error) => error,
        };
        place.line = error.span().map(|it| self.line_at(it.start));
        let line = place.line.and_then(|it| self.text.lines().nth(it - 1));
        let key = line.and_then(|it| it.split(['=', ':']).next());
        let is_known = |key: &&str| keys::TABLES.iter().any(|it| it.1.contains(key));
        place.key = (key.map(str::trim).filter(is_known).unwrap_or_default()).to_owned();
        Err(place.error(format!(
            "not valid TOML: {}; write each key once, as in key = \"text\"",
            error.message().trim_end().replace('\n', "; ")
        )))
    }

    /// The top level of the parsed file.
    pub(super) fn top(&'a self, document: &'a DeTable<'a>) -> Result<Table<'a>, ConfigError> {
        Table::new(self, ConfigPlace::of_file(self.file), document)
    }

    /// Where relative paths begin.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// A variable of the environment; `None` also if it is empty.
    pub(super) fn variable(&self, name: &str) -> Option<&'a OsStr> {
        let found = self.variables.iter().find(|it| it.0 == name);
        found.map(|it| it.1.as_os_str()).filter(|it| !it.is_empty())
    }

    pub(super) fn warn(&self, place: &ConfigPlace, message: impl Display) {
        let (warning, mut all) = (format!("{place}: {message}"), self.warnings.borrow_mut());
        if !all.contains(&warning) {
            all.push(warning);
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.take()
    }

    fn line_at(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }

    /// The entries of a table at `place`, in the order of the file.
    fn entries(&'a self, place: &ConfigPlace, table: &'a DeTable<'a>) -> Vec<(&'a str, Value<'a>)> {
        let mut entries = Vec::from_iter(table.iter());
        entries.lean_sort_by_key(|(key, _)| key.span().start);
        let entries = entries.into_iter().map(|(key, value)| {
            let (line, key): (_, &str) = (self.line_at(key.span().start), key.get_ref());
            let value = Value {
                source: self,
                place: place.child(key, Some(line)),
                value: value.get_ref(),
            };
            (key, value)
        });
        entries.collect()
    }
}

/// A table whose keys are all known.
pub(super) struct Table<'a> {
    pub(super) source: &'a Source<'a>,
    place: ConfigPlace,
    entries: Vec<(&'a str, Value<'a>)>,
}

impl<'a> Table<'a> {
    fn new(
        source: &'a Source<'a>,
        place: ConfigPlace,
        table: &'a DeTable<'a>,
    ) -> Result<Table<'a>, ConfigError> {
        let (entries, known) = (source.entries(&place, table), keys::of(&place.key));
        if let Some((key, value)) = entries.iter().find(|it| !known.contains(&it.0)) {
            return Err(value.error(keys::unknown(&place.key, key)));
        }
        Ok(Table {
            source,
            place,
            entries,
        })
    }

    pub(super) fn get(&self, key: &str) -> Option<&Value<'a>> {
        debug_assert!(keys::of(&self.place.key).contains(&key), "{key}");
        self.entries.iter().find(|it| it.0 == key).map(|it| &it.1)
    }

    /// The value of a key as `read` understands it, or the `default`.
    pub(super) fn or<T>(
        &self,
        key: &str,
        default: T,
        read: impl FnOnce(&Value<'a>) -> Result<T, ConfigError>,
    ) -> Result<T, ConfigError> {
        self.get(key).map_or(Ok(default), read)
    }

    /// A key that has no default. `hint` completes "must be set".
    pub(super) fn required(&self, key: &str, hint: &str) -> Result<&Value<'a>, ConfigError> {
        let missing = || self.place_of(key).error(format!("must be set {hint}"));
        self.get(key).ok_or_else(missing)
    }

    /// A table within this one, which is empty if it is left out.
    pub(super) fn section(&self, key: &str) -> Result<Table<'a>, ConfigError> {
        let empty = Table {
            source: self.source,
            place: self.place_of(key),
            entries: Vec::new(),
        };
        self.or(key, empty, Value::table)
    }

    /// The place of a key, or that of this table if the key is left out.
    pub(super) fn place_of(&self, key: &str) -> ConfigPlace {
        let given = self.get(key).map(|it| it.place.clone());
        given.unwrap_or_else(|| self.place.child(key, self.place.line))
    }

    /// Warns of a key, if it is there, that has no effect. `why` follows "since".
    pub(super) fn warn_if_set(&self, key: &str, why: &str) {
        if let Some(value) = self.get(key) {
            value.warn(format!("has no effect, since {why}; remove it"));
        }
    }
}

/// The value of a key, or an item of its list.
#[derive(Clone)]
pub(super) struct Value<'a> {
    pub(super) source: &'a Source<'a>,
    pub(super) place: ConfigPlace,
    value: &'a DeValue<'a>,
}

impl<'a> Value<'a> {
    pub(super) fn error(&self, message: impl Display) -> ConfigError {
        self.place.error(message)
    }

    pub(super) fn warn(&self, message: impl Display) {
        self.source.warn(&self.place, message);
    }

    pub(super) fn is_table(&self) -> bool {
        self.value.is_table()
    }

    /// White space around the text does not count.
    pub(super) fn text(&self) -> Result<&'a str, ConfigError> {
        let text = self.value.as_str().map(str::trim);
        text.ok_or_else(|| self.error("must be text in quotes"))
    }

    /// Text that the cluster takes as a name.
    pub(super) fn name(&self) -> Result<&'a str, ConfigError> {
        self.check_name(self.text()?)
    }

    /// Checks a name that is this value or its key.
    pub(super) fn check_name(&self, name: &'a str) -> Result<&'a str, ConfigError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(self.error(format!(
                "must be a name of 1 to {NAME_BYTES_MAX} bytes without control characters"
            )));
        }
        Ok(name)
    }

    /// One of some words, in any case.
    pub(super) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, ConfigError> {
        let word = self.text()?;
        let found = choices.iter().find(|it| it.0.eq_ignore_ascii_case(word));
        found.map(|it| it.1).ok_or_else(|| {
            let advice = keys::advice(word, choices.iter().map(|it| it.0));
            self.error(format!("{} is unknown; {advice}", quote::quoted(word)))
        })
    }

    pub(super) fn boolean(&self) -> Result<bool, ConfigError> {
        let rule = "must be true or false, without quotes";
        self.value.as_bool().ok_or_else(|| self.error(rule))
    }

    fn whole(&self) -> Option<usize> {
        let number = self.value.as_integer()?;
        usize::from_str_radix(number.as_str(), number.radix()).ok()
    }

    pub(super) fn count(&self, range: RangeInclusive<usize>) -> Result<usize, ConfigError> {
        self.whole().filter(|it| range.contains(it)).ok_or_else(|| {
            let (least, most) = range.into_inner();
            self.error(format!(
                "must be a whole number from {least} to {most}, without quotes"
            ))
        })
    }

    /// A number such as 0.25, or a percentage such as "25%".
    pub(super) fn fraction(&self) -> Option<f64> {
        if let Some(text) = self.value.as_str() {
            let percent: f64 = text.trim().strip_suffix('%')?.trim().parse().ok()?;
            return Some(percent / 100.0);
        }
        let float = self.value.as_float().map(|it| it.as_str());
        let number = float.or_else(|| Some(self.value.as_integer()?.as_str()));
        number?.parse().ok()
    }

    pub(super) fn duration(
        &self,
        range: &RangeInclusive<Duration>,
    ) -> Result<Duration, ConfigError> {
        let text = self.value.as_str().unwrap_or_default().trim();
        let duration = parse_span(text).ok().map(Duration::from_micros);
        duration.filter(|it| range.contains(it)).ok_or_else(|| {
            let [least, most] = [range.start(), range.end()].map(|it| match it.as_micros() {
                0 => "0s".to_owned(),
                us => write_span(u64::try_from(us).unwrap_or(u64::MAX)),
            });
            self.error(format!(
                "must be a whole number with a unit (ms, s, m or h) in quotes, such as \"30s\", from {least} to {most}"
            ))
        })
    }

    /// A number of bytes, or a whole number with a unit.
    pub(super) fn size(&self, bytes_max: usize) -> Result<usize, ConfigError> {
        let with_unit = || {
            let text = self.value.as_str()?.trim();
            let digits = text.bytes().take_while(u8::is_ascii_digit).count();
            let (number, unit) = text.split_at_checked(digits)?;
            let mut units = SIZE_UNITS.iter();
            let (_, bytes) = units.find(|it| it.0.eq_ignore_ascii_case(unit.trim_start()))?;
            bytes.checked_mul(number.parse().ok()?)
        };
        let size = self.whole().or_else(with_unit);
        size.filter(|it| (1..=bytes_max).contains(it)).ok_or_else(|| {
            self.error(format!(
                "must be a whole number with a unit (B, kB, MB, GB, KiB, MiB or GiB) in quotes, such as \"32MiB\", from 1B to {}GiB",
                bytes_max >> 30
            ))
        })
    }

    /// A path, which may be a secret that was pasted in its place.
    pub(super) fn path(&self) -> Result<PathBuf, ConfigError> {
        let text = self.text()?;
        if text.is_empty() {
            return Err(self.error("is empty; name a file, or remove the key"));
        }
        let expanded = tilde::expand(Path::new(text), drop);
        let expanded = expanded.map_err(|_| self.error("write the home directory out in full"))?;
        Ok(self.source.dir.join(&expanded))
    }

    /// The path of a file that exists. A secret that was pasted in its place names none, so the path may be shown from here on.
    pub(super) fn file(&self) -> Result<PathBuf, ConfigError> {
        let (text, path) = (self.text()?, self.path()?);
        let is_relative = !text.starts_with(['/', '~']);
        let why = match path.metadata() {
            Ok(it) if it.is_dir() => "it is a directory".to_owned(),
            Ok(_) => return Ok(path),
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_relative => {
                format!("it is not in {}", self.source.dir.display())
            }
            Err(error) => error.to_string(),
        };
        Err(self.error(format!(
            "the file {} cannot be read: {why}; give the name of a file that this user can read, and not its contents",
            quote::missing_file(text)
        )))
    }

    /// Any value but a date, as JSON.
    pub(super) fn json(&self) -> Result<serde_json::Value, ConfigError> {
        let number = |it: Option<serde_json::Number>| {
            it.map(Into::into)
                .ok_or_else(|| self.error("must be a number that JSON has"))
        };
        match self.value {
            DeValue::String(text) => Ok(text.as_ref().into()),
            DeValue::Boolean(flag) => Ok((*flag).into()),
            DeValue::Integer(it) => number(
                i64::from_str_radix(it.as_str(), it.radix())
                    .ok()
                    .map(Into::into),
            ),
            DeValue::Float(it) => number(
                it.as_str()
                    .parse()
                    .ok()
                    .and_then(serde_json::Number::from_f64),
            ),
            DeValue::Datetime(_) => {
                Err(self.error("is a date, which JSON lacks; put it in quotes"))
            }
            DeValue::Array(_) => self.list().iter().map(Value::json).collect(),
            DeValue::Table(_) => self
                .members()?
                .iter()
                .map(|it| Ok((it.0, it.1.json()?)))
                .collect(),
        }
    }

    /// The items of a list. A single value counts as a list of one.
    pub(super) fn list(&self) -> Vec<Value<'a>> {
        let Some(items) = self.value.as_array() else {
            return vec![self.clone()];
        };
        let items = items.iter().map(|item| Value {
            source: self.source,
            place: ConfigPlace {
                line: Some(self.source.line_at(item.span().start)),
                ..self.place.clone()
            },
            value: item.get_ref(),
        });
        items.collect()
    }

    fn any_table(&self) -> Result<&'a DeTable<'a>, ConfigError> {
        let rule = "must be a table, as in { name = \"value\" }";
        self.value.as_table().ok_or_else(|| self.error(rule))
    }

    pub(super) fn table(&self) -> Result<Table<'a>, ConfigError> {
        Table::new(self.source, self.place.clone(), self.any_table()?)
    }

    pub(super) fn tables(&self) -> Result<Vec<Table<'a>>, ConfigError> {
        let (items, key) = (self.list(), &self.place.key);
        if !items.iter().all(Value::is_table) {
            return Err(self.error(format!("must be tables, each under a line [[{key}]]")));
        }
        items.iter().map(Value::table).collect()
    }

    /// The entries of a table whose keys the operator chooses, and whose values may be tables.
    pub(super) fn members(&self) -> Result<Vec<(&'a str, Value<'a>)>, ConfigError> {
        Ok(self.source.entries(&self.place, self.any_table()?))
    }

    /// Likewise, if no value may be a table.
    pub(super) fn entries(&self) -> Result<Vec<(&'a str, Value<'a>)>, ConfigError> {
        let entries = self.members()?;
        match entries.iter().find(|it| it.1.is_table()) {
            Some((_, dotted)) => Err(dotted.error(
                "must be text; put a name with a dot in quotes, as in \"gpt-4.1\" = \"value\"",
            )),
            None => Ok(entries),
        }
    }
}
