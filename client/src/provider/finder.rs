//! Picks usage and errors from the tokens of a body's documents, and notices the last event of a stream.
//!
//! A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly in
//! it, such as the `message` of Anthropic's first event.

use super::excerpt::{Excerpt, Subject};
use super::lexer::{Container, Sink, Token};
use super::redact::Quotes;
use crate::limits::USAGE_FIELDS_MAX;
use serde_json::{Map, Value};

/// How far a stream has got by its own events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    /// The stream has no events that tell its progress.
    #[default]
    Unknown,
    /// The stream has begun, and is of a kind that has a last event.
    Begun,
    Finished,
}

/// The field whose value comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Usage,
    Error,
    /// GraphQL's list of errors.
    Errors,
    Type,
    /// The field in which OpenAI names the kind of a document.
    Object,
    Other,
}

#[derive(Debug)]
pub(super) struct Finder {
    pub(super) usage: Map<String, Value>,
    /// The last error, as a document.
    pub(super) error: Option<Map<String, Value>>,
    pub(super) progress: Progress,
    /// True while documents are errors as a whole, by the status or the name of the event.
    pub(super) expects_error: bool,
    pub(super) quotes: Quotes,
    is_in_array: bool,
    is_in_errors: bool,
    /// True if the body describes a batch, whose usage is that of other calls.
    is_batch: bool,
    /// 1 in a document, 2 in an object in it. An excerpt counts its own.
    depth: u8,
    field: Field,
    /// True if the document is the last event, whose usage may be yet to come.
    is_last: bool,
    excerpt: Option<Excerpt>,
}

impl Finder {
    pub(super) fn new(expects_error: bool, quotes: Quotes) -> Finder {
        Finder {
            usage: Map::new(),
            error: None,
            progress: Progress::Unknown,
            expects_error,
            quotes,
            is_in_array: false,
            is_in_errors: false,
            is_batch: false,
            depth: 0,
            field: Field::Other,
            is_last: false,
            excerpt: None,
        }
    }

    /// Ends the JSON wherever it is. Half an error is kept, and half a usage is not.
    pub(super) fn break_off(&mut self) {
        if let Some(excerpt) = self.excerpt.take()
            && excerpt.subject != Subject::Usage
        {
            self.keep(excerpt);
        }
        (self.is_in_array, self.depth, self.is_last) = (false, 0, false);
        (self.field, self.is_in_errors) = (Field::Other, false);
    }

    fn keep(&mut self, excerpt: Excerpt) {
        let (subject, fields) = (excerpt.subject, excerpt.finish());
        match subject {
            Subject::Usage if self.is_batch => {}
            Subject::Error(_) if self.is_in_errors && !is_about_limits(&fields) => {}
            Subject::Usage => merge(&mut self.usage, fields),
            Subject::Error(_) if fields.is_empty() => {}
            Subject::Error(_) if self.depth == 0 => self.error = Some(fields),
            Subject::Error(_) => {
                self.error = Some(Map::from_iter([("error".to_owned(), fields.into())]));
            }
        }
    }

    fn open(&mut self, container: Container, field: Field) -> bool {
        let error = Subject::Error(self.quotes);
        match (container, self.depth, field) {
            (Container::Array, 0, _) if !self.is_in_array => self.is_in_array = true,
            (Container::Array, 1, Field::Errors) => self.is_in_errors = true,
            (Container::Array, _, _) => return false,
            (Container::Object, _, _) if self.is_in_errors => {
                self.excerpt = Some(Excerpt::new(error))
            }
            (Container::Object, 0, _) if self.expects_error => {
                self.excerpt = Some(Excerpt::new(error));
            }
            (Container::Object, 1.., Field::Usage) => {
                self.excerpt = Some(Excerpt::new(Subject::Usage));
            }
            (Container::Object, 1.., Field::Error) => self.excerpt = Some(Excerpt::new(error)),
            (Container::Object, 0 | 1, _) => self.depth += 1,
            (Container::Object, _, _) => return false,
        }
        true
    }

    fn close(&mut self) {
        if std::mem::take(&mut self.is_in_errors) {
            return;
        }
        match self.depth.checked_sub(1) {
            Some(depth) => self.depth = depth,
            None => self.is_in_array = false,
        }
        if self.depth == 0 && std::mem::take(&mut self.is_last) {
            self.progress = Progress::Finished;
        }
    }

    /// Takes a string that is a field of the document itself.
    fn text(&mut self, field: Field, text: &[u8]) {
        let (quotes, value) = (self.quotes, Token::Text(text));
        let error_with = |key: &[u8]| {
            let mut excerpt = Excerpt::new(Subject::Error(quotes));
            excerpt.take(Token::Key(key));
            excerpt.take(value);
            excerpt
        };
        match (field, text) {
            (Field::Error, [_, ..]) => self.error = Some(error_with(b"error").finish()),
            (Field::Object, b"batch") => (self.is_batch, self.usage) = (true, Map::new()),
            (Field::Type, b"error") => (self.depth, self.excerpt) = (0, Some(error_with(b"type"))),
            (Field::Type, b"message_start" | b"response.created") => {
                self.progress = Progress::Begun;
            }
            (
                Field::Type,
                b"message_stop"
                | b"response.completed"
                | b"response.incomplete"
                | b"response.failed",
            ) => self.is_last = true,
            _ => {}
        }
    }
}

impl Sink for Finder {
    fn take(&mut self, token: Token<'_>) -> bool {
        if let Some(excerpt) = &mut self.excerpt {
            if !(matches!(token, Token::Close) && excerpt.is_at_top()) {
                return excerpt.take(token);
            }
            if let Some(excerpt) = self.excerpt.take() {
                self.keep(excerpt);
            }
            return true;
        }
        let field = std::mem::replace(&mut self.field, Field::Other);
        match token {
            Token::Key(b"usage" | b"usageMetadata") => self.field = Field::Usage,
            Token::Key(b"error") => self.field = Field::Error,
            Token::Key(b"errors") => self.field = Field::Errors,
            Token::Key(b"object") => self.field = Field::Object,
            Token::Key(b"type") => self.field = Field::Type,
            Token::Open(container) => return self.open(container, field),
            Token::Close => self.close(),
            Token::Text(text) if self.depth == 1 => self.text(field, text),
            Token::Atom(b"DONE") if self.depth == 0 && self.is_in_array => {
                self.progress = Progress::Finished;
            }
            Token::Key(_) | Token::Text(_) | Token::Atom(_) => {}
        }
        true
    }
}

/// True if an error of GraphQL says that the call was throttled. Others come with a partial answer, which was served.
fn is_about_limits(error: &Map<String, Value>) -> bool {
    let extended = error.get("extensions").and_then(|it| it.get("code"));
    let codes = error.get("type").into_iter().chain(extended);
    codes
        .filter_map(Value::as_str)
        .any(|code| code.starts_with("RATE_LIMIT") || code == "THROTTLED")
}

/// Later numbers replace earlier ones, unless they are 0.
fn merge(known: &mut Map<String, Value>, later: Map<String, Value>) {
    for (name, value) in later {
        let has_room = known.len() < USAGE_FIELDS_MAX;
        match (known.get_mut(&name), value) {
            (Some(Value::Object(known)), Value::Object(later)) => merge(known, later),
            // Counts only grow in a stream. Some gateways send zeros for those that an event does not tell.
            (Some(_), value) if value == 0 => {}
            (Some(known), value) => *known = value,
            (None, value) if has_room => drop(known.insert(name, value)),
            (None, _) => {}
        }
    }
}
