//! Picks usage, errors, names and output from the tokens of a body's documents, and notices the last event of a stream.
//!
//! A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly in
//! it, such as the `message` of Anthropic's first event. Deeper containers are entered only on the way to choices, output or searches.

use super::excerpt::{Excerpt, Subject};
use super::field::{
    CHOICE, Field, GROUNDING, QUERIES, SOURCE, SOURCES, is_about_limits, usage_in_meta,
};
use super::lexer::{Container, Sink, Token, unescaped};
use super::output::{self, Output, OutputPlace};
use super::redact::{self, Quotes};
use super::usage::Usage;
use super::usage::choices::{Choice, Choices};
use super::usage::searches::Searches;
use crate::limits::OUTPUT_DEPTH_MAX;
use serde_json::{Map, Value};
use weir_proto::limits::RESPONSE_NAME_BYTES_MAX;

/// How far a stream has got by its own events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    /// The stream has no events that tell its progress.
    #[default]
    Unknown,
    /// The stream has begun, and is of a kind that has a last event.
    Begun,
    /// All choices so far have stopped, and a usage has followed.
    Counted,
    Finished,
}

/// A container that was entered within a document.
#[derive(Clone, Copy, Debug)]
struct Level {
    field: Field,
    place: OutputPlace,
    is_array: bool,
}

/// What the fields of one document have said so far. They may come in any order.
#[derive(Clone, Debug, Default)]
struct Document {
    /// True if it is the last event, whose usage may be yet to come.
    is_last: bool,
    has_usage: bool,
    brings_no_text: bool,
    /// True if it is an object that the provider keeps, and may still work on.
    is_job: bool,
    is_pending: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Finder {
    pub(super) usage: Usage,
    /// The last error, as a document.
    pub(super) error: Option<Map<String, Value>>,
    pub(super) progress: Progress,
    /// True while documents are errors as a whole, by the status or the name of the event.
    pub(super) expects_error: bool,
    pub(super) quotes: Quotes,
    pub(super) model: String,
    pub(super) service_tier: String,
    pub(super) output: Output,
    pub(super) choices: Choices,
    /// The documents that have begun.
    pub(super) documents: u64,
    /// True if the documents are the items of an array.
    pub(super) is_array: bool,
    /// True if the body describes a batch, whose usage is that of other calls.
    pub(super) is_batch: bool,
    /// True if the provider goes on with the call when nobody reads its answer.
    pub(super) is_detached: bool,
    is_in_array: bool,
    is_in_errors: bool,
    /// True once the model has stopped, so that the next usage is the final one.
    has_stopped: bool,
    document: Option<Document>,
    /// The containers that are open in the document. An excerpt counts its own.
    levels: Vec<Level>,
    field: Field,
    /// The name of that field, if it is an [extra](Field::Extra).
    extra: Vec<u8>,
    place: OutputPlace,
    /// The copy that is being made, and the field that it is of.
    excerpt: Option<(Excerpt, Field)>,
    /// The count of the list of items that is open.
    searches: Option<Searches>,
}

impl Finder {
    pub(super) fn new(expects_error: bool, quotes: Quotes) -> Finder {
        Finder {
            expects_error,
            quotes,
            ..Finder::default()
        }
    }

    pub(super) fn has_last_event(&self) -> bool {
        self.progress == Progress::Finished
    }

    /// True once the model has stopped in all its choices.
    pub(super) fn has_all_output(&self) -> bool {
        self.has_stopped && !self.choices.may_go_on()
    }

    /// True from the first byte of an error on.
    pub(super) fn has_begun_error(&self) -> bool {
        let subject = self.excerpt.as_ref().map(|it| it.0.subject);
        self.error.is_some() || subject.is_some_and(|it| it != Subject::Usage)
    }

    /// True while a document or an array of documents is open.
    pub(super) fn is_within_json(&self) -> bool {
        self.document.is_some() || self.excerpt.is_some() || self.is_in_array
    }

    /// Ends the JSON wherever it is. Half an error is kept, and half a usage is not.
    pub(super) fn break_off(&mut self) {
        if let Some((excerpt, field)) = self.excerpt.take()
            && excerpt.subject != Subject::Usage
        {
            self.keep(excerpt, field);
        }
        let is_new = self.document.take().is_some_and(|it| !it.brings_no_text);
        self.output.end_event(is_new);
        self.levels.clear();
        self.searches = None;
        (self.is_in_array, self.is_in_errors) = (false, false);
        (self.field, self.place) = (Field::Other, OutputPlace::Elsewhere);
    }

    /// Gives the error of an event the name that came beside its JSON.
    pub(super) fn name_error(&mut self, name: &[u8]) {
        let named = self.error_with(b"type", name).finish();
        self.error.get_or_insert_default().extend(named);
    }

    fn error_with(&self, key: &[u8], text: &[u8]) -> Excerpt {
        let mut excerpt = Excerpt::new(Subject::Error(self.quotes));
        excerpt.take(Token::Key(key));
        excerpt.take(Token::Text(text));
        excerpt
    }

    fn keep(&mut self, excerpt: Excerpt, field: Field) {
        let (subject, bytes) = (excerpt.subject, excerpt.usage_bytes());
        self.usage.is_cut |= subject == Subject::Usage && field != Field::Meta && excerpt.is_cut;
        let mut fields = excerpt.finish();
        match subject {
            Subject::Usage if self.is_batch => {}
            Subject::Usage if field == Field::ToolUsage => self.usage.set_tools(fields),
            Subject::Usage => {
                if field == Field::Meta {
                    fields = usage_in_meta(fields);
                }
                let is_of_choice = self.is_at(CHOICE);
                let is_added = self.usage.add(fields, bytes, is_of_choice);
                if let Some(document) = &mut self.document {
                    document.has_usage |= is_added;
                    document.is_last |= field == Field::Metrics;
                }
            }
            Subject::Error(_) if self.is_in_errors && !is_about_limits(&fields) => {}
            Subject::Error(_) if fields.is_empty() => {}
            Subject::Error(_) if self.document.is_none() => self.error = Some(fields),
            Subject::Error(_) => {
                self.error = Some(Map::from_iter([("error".to_owned(), fields.into())]));
            }
        }
    }

    /// Enters a container outside any document.
    fn open_at_top(&mut self, container: Container) -> bool {
        match container {
            Container::Array if self.is_in_array => return false,
            Container::Array => self.is_in_array = true,
            Container::Object => {
                self.documents += 1;
                self.is_array |= self.is_in_array;
                if self.expects_error {
                    self.excerpt = Some((Excerpt::new(Subject::Error(self.quotes)), Field::Error));
                } else {
                    self.document = Some(Document::default());
                }
            }
        }
        true
    }

    fn open(&mut self, container: Container, field: Field, place: OutputPlace) -> bool {
        let (is_array, at_top) = (container == Container::Array, self.levels.is_empty());
        let is_shallow = !is_array && self.is_shallow();
        if field == Field::Extra && is_shallow && !self.is_in_errors {
            self.usage.extras.add(&self.extra);
        }
        let subject = match (field, is_shallow) {
            _ if self.is_in_errors && is_array => return false,
            _ if self.is_in_errors => Subject::Error(self.quotes),
            (Field::Errors, _) if is_array && at_top => {
                self.is_in_errors = true;
                return true;
            }
            (Field::Items, _) if is_array && self.is_in_answer() => {
                self.searches = Some(Searches::default());
                return true;
            }
            (Field::ToolUsage, true) if self.is_in_answer() => {
                self.excerpt = Some((Excerpt::within_usage(), field));
                return true;
            }
            (Field::Usage | Field::Metrics | Field::Meta, true) => Subject::Usage,
            // Moonshot's streams have it only there.
            (Field::Usage, _) if !is_array && self.is_at(CHOICE) => Subject::Usage,
            (Field::Error, true) => Subject::Error(self.quotes),
            (Field::Maps, _) if self.is_at(SOURCE) => {
                self.usage.has_maps = true;
                return false;
            }
            _ => {
                // An answer as a whole repeats its output, unless it is Ollama's `message`.
                let is_whole = field == Field::Answer && place == OutputPlace::Generated;
                let place = if is_whole {
                    OutputPlace::Elsewhere
                } else {
                    place
                };
                let leads = place != OutputPlace::Elsewhere && self.levels.len() < OUTPUT_DEPTH_MAX;
                let leads_to_grounding = (field == Field::Grounding && self.is_at(CHOICE))
                    || (matches!(field, Field::Queries | Field::Sources) && self.is_at(GROUNDING))
                    || self.is_at(SOURCES);
                let is_entered = leads || leads_to_grounding || (at_top && !is_array);
                if is_entered {
                    self.levels.push(Level {
                        field,
                        place,
                        is_array,
                    });
                    if self.is_at(CHOICE) {
                        self.choices.open = Choice::default();
                    }
                }
                return is_entered;
            }
        };
        self.excerpt = Some((Excerpt::new(subject), field));
        true
    }

    /// True if exactly these containers are open in the document.
    fn is_at(&self, path: &[Field]) -> bool {
        let open = self.levels.iter().map(|it| it.field);
        open.eq(path.iter().copied())
    }

    /// True in a document, and in an object directly in it.
    fn is_shallow(&self) -> bool {
        self.levels.len() <= 1 && self.levels.iter().all(|it| !it.is_array)
    }

    /// True where the fields of the answer as a whole are.
    fn is_in_answer(&self) -> bool {
        self.is_shallow() && self.levels.iter().all(|it| it.field == Field::Answer)
    }

    fn close(&mut self) {
        if self.is_at(CHOICE) {
            self.choices.close();
        }
        if std::mem::take(&mut self.is_in_errors) || self.levels.pop().is_some() {
            return;
        }
        let Some(document) = self.document.take() else {
            self.is_in_array = false;
            return;
        };
        self.output.end_event(!document.brings_no_text);
        self.is_detached |= document.is_job && document.is_pending;
        let is_over = self.has_all_output();
        if document.is_last {
            self.progress = Progress::Finished;
        } else if is_over && document.has_usage && self.progress != Progress::Finished {
            self.progress = Progress::Counted;
        } else if !is_over && self.progress == Progress::Counted {
            self.progress = Progress::Unknown;
        }
    }

    fn key(&mut self, key: &[u8]) {
        self.field = Field::named(key);
        if self.field == Field::Extra {
            key.clone_into(&mut self.extra);
        }
        self.place = match self.levels.last().map(|it| (it.place, it.field)) {
            None => OutputPlace::at_top(key),
            Some((OutputPlace::Elsewhere, _)) => OutputPlace::Elsewhere,
            Some((OutputPlace::Whole, _)) => {
                self.output.add(key);
                OutputPlace::Whole
            }
            Some((OutputPlace::Generated | OutputPlace::Leads, parent)) => {
                OutputPlace::within(key, parent == Field::Delta)
            }
        };
    }

    /// The place of the next value. The items of an array have the array's.
    fn next_place(&self) -> OutputPlace {
        let array = self.levels.last().filter(|it| it.is_array);
        array.map_or(self.place, |it| it.place)
    }

    fn text(&mut self, field: Field, text: &[u8]) {
        if field == Field::Latency && text == b"optimized" && self.is_shallow() {
            self.usage.extras.add(b"optimized_latency");
        }
        if field == Field::Stop && !matches!(text, b"" | b"null") {
            self.has_stopped = true;
            self.choices.open.has_stopped = true;
        }
        let name = match (field, self.is_in_answer()) {
            (Field::Model, true) => &mut self.model,
            (Field::Tier, true) => &mut self.service_tier,
            (Field::Type, _) if self.is_at(&[Field::Tier]) => &mut self.service_tier,
            _ if self.levels.is_empty() => return self.own_text(field, text),
            _ if self.is_at(QUERIES) => return self.usage.add_query(unescaped(text)),
            _ => return,
        };
        // Each event repeats these.
        if name.as_bytes() == text {
            return;
        }
        // The start of a model's name could be that of another model.
        let word = if field == Field::Model {
            redact::word(text, RESPONSE_NAME_BYTES_MAX)
        } else {
            redact::cut_word(text, RESPONSE_NAME_BYTES_MAX)
        };
        if let Some(word) = word {
            *name = word;
        }
    }

    /// Takes a string that is a field of the document itself.
    fn own_text(&mut self, field: Field, text: &[u8]) {
        let Some(document) = &mut self.document else {
            return;
        };
        match (field, text) {
            (Field::Error, [_, ..]) => self.error = Some(self.error_with(b"error", text).finish()),
            (Field::Object, b"batch") | (Field::Type, b"message_batch") => {
                (self.is_batch, self.usage) = (true, Usage::default());
            }
            (Field::Object, b"response" | b"interaction" | b"video") => document.is_job = true,
            (Field::Status, b"queued" | b"in_progress") => document.is_pending = true,
            (Field::Type, b"error") => {
                self.excerpt = Some((self.error_with(b"type", text), Field::Error));
                self.document = None;
            }
            (Field::Type, b"message_start" | b"response.created") => {
                self.progress = Progress::Begun;
            }
            (
                Field::Type,
                b"message_stop"
                | b"response.completed"
                | b"response.incomplete"
                | b"response.failed",
            ) => document.is_last = true,
            (
                Field::Type,
                b"interaction.complete"
                | b"interaction.completed"
                | b"transcript.text.done"
                | b"speech.audio.done"
                | b"image_generation.completed"
                | b"image_edit.completed",
            ) => (document.is_last, document.brings_no_text) = (true, true),
            (Field::Type, _) => document.brings_no_text |= output::brings_no_text(text),
            _ => {}
        }
    }
}

impl Sink for Finder {
    fn take(&mut self, token: Token<'_>) -> bool {
        if let Some((excerpt, _)) = &mut self.excerpt {
            if !(matches!(token, Token::Close) && excerpt.is_at_top()) {
                return excerpt.take(token);
            }
            if let Some((excerpt, field)) = self.excerpt.take() {
                self.keep(excerpt, field);
            }
            return true;
        }
        if let Some(searches) = &mut self.searches {
            if !(matches!(token, Token::Close) && searches.is_at_top()) {
                return searches.take(token, &mut self.usage.extras);
            }
            searches.raise(&mut self.usage.searches);
            self.searches = None;
            return true;
        }
        let (field, place) = (std::mem::take(&mut self.field), self.next_place());
        self.place = OutputPlace::Elsewhere;
        match (token, self.document.is_some()) {
            (Token::Open(container), false) => return self.open_at_top(container),
            (Token::Open(container), true) => return self.open(container, field, place),
            (Token::Close, _) => self.close(),
            (Token::Key(key), true) => self.key(key),
            (Token::Text(text), true) => self.text(field, text),
            (Token::Atom(b"DONE"), false) if self.is_in_array => self.progress = Progress::Finished,
            (Token::Atom(atom), true) if place == OutputPlace::Whole => self.output.add(atom),
            (Token::Atom(atom), true) if field == Field::Index && self.is_at(CHOICE) => {
                self.choices.open.index = serde_json::from_slice(atom).unwrap_or(0);
            }
            (Token::Atom(b"true"), true) if field == Field::Background => {
                // Only an event has the answer one level down. A plain answer says by its status whether it has ended.
                self.is_detached |= !self.levels.is_empty() && self.is_in_answer();
            }
            (Token::Key(_) | Token::Text(_) | Token::Atom(_), _) => {}
        }
        true
    }

    fn pass(&mut self, piece: &[u8]) {
        let place = self.next_place();
        if self.excerpt.is_none() && matches!(place, OutputPlace::Generated | OutputPlace::Whole) {
            self.output.add(piece);
        }
    }
}
