//! Reads Python values, with errors that name the argument.

use crate::limits::SECONDS_MAX;
use crate::{Value, error};
use pyo3::exceptions::PyOverflowError;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDelta, PyMapping, PyString};
use std::path::PathBuf;
use std::time::Duration;

/// One of the methods that read a value.
type Read<'py, T> = fn(&Argument<'py>) -> PyResult<T>;

/// An argument, or an item of one.
pub(crate) struct Argument<'py> {
    field: &'static str,
    /// Where in the argument the value is, as in `["tokens"]`; empty for the whole.
    path: String,
    pub(crate) value: Value<'py>,
}

impl<'py> Argument<'py> {
    pub(crate) fn new(field: &'static str, value: Value<'py>) -> Argument<'py> {
        let path = String::new();
        Argument { field, path, value }
    }

    fn part(&self, path: String, value: Value<'py>) -> Argument<'py> {
        let field = self.field;
        Argument { field, path, value }
    }

    /// An attribute, without which this is not the `expected` kind of object.
    pub(crate) fn attribute(&self, field: &'static str, expected: &str) -> PyResult<Argument<'py>> {
        let value = self.of_kind(expected, self.value.getattr(field))?;
        Ok(Argument::new(field, value))
    }

    pub(crate) fn given(self) -> Option<Argument<'py>> {
        (!self.value.is_none()).then_some(self)
    }

    /// What `read` makes of the value, unless that is `None`.
    pub(crate) fn optional<T>(&self, read: Read<'py, T>) -> PyResult<Option<T>> {
        (!self.value.is_none()).then(|| read(self)).transpose()
    }

    /// Passes the value to a method of a builder, unless it is `None`.
    pub(crate) fn apply<B, T>(&self, read: Read<'py, T>, to: B, set: fn(B, T) -> B) -> PyResult<B> {
        Ok(self.optional(read)?.into_iter().fold(to, set))
    }

    pub(crate) fn text(&self) -> PyResult<String> {
        if !self.value.is_instance_of::<PyString>() {
            return Err(self.wrong_type("a str"));
        }
        self.value
            .extract()
            .map_err(|_| self.invalid("valid Unicode"))
    }

    /// What a text stands for, if it is the `expected` one.
    pub(crate) fn parsed<T: std::str::FromStr>(&self, expected: &str) -> PyResult<T> {
        self.text()?.parse().map_err(|_| self.invalid(expected))
    }

    /// A tenant or an id. `Call` has turned integers and UUIDs into text.
    pub(crate) fn name(&self) -> PyResult<String> {
        if !self.value.is_instance_of::<PyString>() {
            return Err(self.wrong_type("a str, an int or a UUID"));
        }
        self.text()
    }

    pub(crate) fn file(&self) -> PyResult<PathBuf> {
        self.of_kind("a path", self.value.extract())
    }

    pub(crate) fn texts(&self) -> PyResult<Vec<String>> {
        let items: Vec<Value<'py>> = self.of_kind("a list of str", self.value.extract())?;
        let text = |(at, item)| self.part(format!("[{at}]"), item).text();
        items.into_iter().enumerate().map(text).collect()
    }

    pub(crate) fn choice<T: Clone>(&self, choices: &[(&str, T)]) -> PyResult<T> {
        let text = self.text()?;
        let chosen = choices.iter().find(|(name, _)| *name == text);
        chosen.map(|(_, value)| value.clone()).ok_or_else(|| {
            let names = Vec::from_iter(choices.iter().map(|(name, _)| name));
            self.invalid(&format!("one of {names:?}, not {text:?}"))
        })
    }

    pub(crate) fn flag(&self) -> PyResult<bool> {
        self.of_kind("a bool", self.value.extract())
    }

    pub(crate) fn units(&self) -> PyResult<u64> {
        self.integer("at least 0 and below 2**64")
    }

    pub(crate) fn signed_units(&self) -> PyResult<i64> {
        self.integer("between -2**63 and 2**63")
    }

    fn integer<T: for<'a> FromPyObject<'a, 'py, Error = PyErr>>(&self, range: &str) -> PyResult<T> {
        match self.value.extract::<T>() {
            Ok(units) if !self.value.is_instance_of::<PyBool>() => Ok(units),
            Err(why) if why.is_instance_of::<PyOverflowError>(self.value.py()) => {
                Err(self.invalid(range))
            }
            Ok(_) | Err(_) => Err(self.wrong_type("an int")),
        }
    }

    pub(crate) fn number(&self) -> PyResult<f64> {
        match self.value.extract() {
            Ok(number) if !self.value.is_instance_of::<PyBool>() => Ok(number),
            Ok(_) | Err(_) => Err(self.wrong_type("a number")),
        }
    }

    pub(crate) fn duration(&self) -> PyResult<Duration> {
        let seconds = match self.number() {
            Ok(seconds) => seconds,
            Err(_) if self.value.is_instance_of::<PyDelta>() => {
                self.value.call_method0("total_seconds")?.extract()?
            }
            Err(_) => return Err(self.wrong_type("seconds or a timedelta")),
        };
        if !(0.0..=SECONDS_MAX).contains(&seconds) {
            return Err(self.invalid(&format!("0 to {SECONDS_MAX} seconds, not {seconds}")));
        }
        Ok(Duration::from_secs_f64(seconds))
    }

    /// The items of a mapping with names as keys. `None` has no items.
    pub(crate) fn items<T>(&self, read: Read<'py, T>) -> PyResult<Vec<(String, T)>> {
        if self.value.is_none() {
            return Ok(Vec::new());
        }
        let mapping = self.of_kind("a mapping", self.value.cast::<PyMapping>())?;
        let items = mapping.items()?.iter().map(|item| {
            let name = self.part(" key".into(), item.get_item(0)?).text()?;
            let value = read(&self.part(format!("[{name:?}]"), item.get_item(1)?))?;
            Ok((name, value))
        });
        items.collect()
    }

    pub(crate) fn invalid(&self, expected: &str) -> PyErr {
        self.error("Invalid", expected)
    }

    /// What was `read` of the value, which fails only if that is not of the `expected` kind.
    fn of_kind<T, E>(&self, expected: &str, read: Result<T, E>) -> PyResult<T> {
        read.map_err(|_| self.wrong_type(expected))
    }

    fn wrong_type(&self, expected: &str) -> PyErr {
        match self.value.get_type().name() {
            Ok(found) => self.error("WrongType", &format!("{expected}, not {found}")),
            Err(failure) => failure,
        }
    }

    fn error(&self, class: &str, expected: &str) -> PyErr {
        let message = format!("{}{} must be {expected}", self.field, self.path);
        error::about(self.value.py(), class, Some(self.field), message)
    }
}
