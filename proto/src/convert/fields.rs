//! Checks of single fields. They collect violations, so that all of them are reported at once.

use super::Violations;
use crate::name::Name;
use crate::name_cache::NameCache;
use weir_admission::limits::{ADMISSION_ID_BYTES_MAX, CALLER_DURATION_MAX};
use weir_admission::{Micros, NameError, first_control};

/// Reads the fields of one message.
pub(super) struct Fields<'a> {
    violations: Violations,
    prefix: String,
    /// Cache for names that repeat in several messages.
    names: Option<&'a mut NameCache>,
}

/// Path of a map entry.
pub(super) fn entry(map: &str, key: &str) -> String {
    format!("{map}[{key:?}]")
}

impl<'a> Fields<'a> {
    /// Reads a single message.
    pub(super) fn new() -> Self {
        Fields {
            violations: Violations::default(),
            prefix: String::new(),
            names: None,
        }
    }

    /// Reads one of several messages, which share a name cache.
    pub(super) fn among(names: Option<&'a mut NameCache>) -> Self {
        Fields {
            names,
            ..Fields::new()
        }
    }

    /// Enters a nested message: later paths get `prefix`, for example `calls[3].`.
    pub(super) fn enter(&mut self, prefix: String) {
        self.prefix = prefix;
    }

    /// Reports that a field breaks a rule.
    pub(super) fn refuse(&mut self, field: &str, rule: &str) {
        self.violations
            .push(&format!("{}{field}", self.prefix), rule);
    }

    /// Returns the value if it is complete and there were no violations.
    pub(super) fn finish<T>(self, value: Option<T>) -> Result<T, Violations> {
        match value {
            Some(value) if self.violations.found() == 0 => Ok(value),
            Some(_) | None => Err(self.violations),
        }
    }

    /// Reads a name, and reports it if it is invalid.
    pub(super) fn name<N: Name>(&mut self, field: &str, text: &str) -> Option<N> {
        match self.check(text) {
            Ok(name) => Some(name),
            Err(rule) => {
                self.refuse(field, &rule.to_string());
                None
            }
        }
    }

    /// Reads a name that is left out if it is empty.
    pub(super) fn optional_name<N: Name>(&mut self, field: &str, text: &str) -> Option<N> {
        (!text.is_empty()).then(|| self.name(field, text))?
    }

    /// Reads a name; the caller reports any error.
    pub(super) fn check<N: Name>(&mut self, text: &str) -> Result<N, NameError> {
        match self.names.as_deref_mut() {
            Some(names) => N::read(names, text),
            None => N::check(text),
        }
    }

    /// A placeholder for the name in `field`, should that be invalid, so that the rest can be checked too.
    pub(super) fn stand_in<N: Name>(field: &str) -> Option<N> {
        N::check(&format!("\u{fffd}{field}")).ok()
    }

    /// Reads an admission id.
    pub(super) fn admission_id(&mut self, text: String) -> Option<Box<[u8]>> {
        self.check_admission_id(&text)
            .then(|| text.into_bytes().into_boxed_slice())
    }

    /// True if an admission id is valid; otherwise reports it.
    pub(super) fn check_admission_id(&mut self, text: &str) -> bool {
        let rule = if text.is_empty() {
            "must not be empty".into()
        } else if text.len() > ADMISSION_ID_BYTES_MAX {
            format!(
                "must be at most {ADMISSION_ID_BYTES_MAX} bytes, has {}",
                text.len()
            )
        } else if let Some(offset) = first_control(text) {
            format!("must not contain control characters, has one at byte {offset}")
        } else {
            return true;
        };
        self.refuse("admission_id", &rule);
        false
    }

    /// Reads an attempt. 0 means that the caller forgot to choose one, which would make all its attempts the same.
    pub(super) fn attempt(&mut self, attempt: u64) -> u64 {
        if attempt == 0 {
            self.refuse("attempt", "must be chosen at random and not be 0");
        }
        attempt
    }

    /// Reads the number of an ask.
    pub(super) fn ask(&mut self, ask: u32) -> u32 {
        if ask == 0 {
            self.refuse("ask", "must be at least 1");
        }
        ask
    }

    /// Reads a duration given by a caller, where 0 means none.
    pub(super) fn optional_duration(&mut self, field: &str, us: Micros) -> Option<Micros> {
        Some(self.duration(field, us)).filter(|us| *us > 0)
    }

    /// Reads a duration given by a caller.
    pub(super) fn duration(&mut self, field: &str, us: Micros) -> Micros {
        if us > CALLER_DURATION_MAX {
            self.refuse(
                field,
                &format!("must be at most {CALLER_DURATION_MAX} microseconds"),
            );
        }
        us
    }
}
