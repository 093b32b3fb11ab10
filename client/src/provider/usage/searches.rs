//! Counts the searches and runs of code in OpenAI's Responses API, which are billed but missing from its usage object. Other tools are
//! noted by name.

use super::Extras;
use crate::provider::lexer::{Container, Token};
use serde_json::{Map, Value};

/// The tools that have a fee. The type of a call's item is the name with `_call`.
const TOOLS: [&str; 3] = ["web_search", "file_search", "code_interpreter"];

/// The calls of each of [`TOOLS`].
pub(in crate::provider) type Counts = [u64; TOOLS.len()];

/// How deep the count is within an answer's `output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Depth {
    #[default]
    List,
    Item,
    Action,
    Environment,
}

/// The searches among the items of one `output`.
#[derive(Clone, Debug, Default)]
pub(in crate::provider) struct Searches {
    counts: Counts,
    depth: Depth,
    /// True if the next value is a `type`.
    is_at_type: bool,
    /// The part of an item that the next value is, by its name.
    named: Option<Depth>,
    /// The position in [`TOOLS`] of the tool that the open item calls.
    tool: Option<usize>,
    /// True if the open item's action is no search. Opening a page and finding text in it have no fee.
    is_free: bool,
}

impl Searches {
    /// True if the next [`Token::Close`] ends the list.
    pub(in crate::provider) fn is_at_top(&self) -> bool {
        self.depth == Depth::List
    }

    /// Raises the counts of earlier lists to those of this one, which repeats them.
    pub(in crate::provider) fn raise(&self, most: &mut Counts) {
        for (most, count) in most.iter_mut().zip(self.counts) {
            *most = count.max(*most);
        }
    }

    /// As [`Sink::take`](super::lexer::Sink::take), for all tokens in the list.
    pub(in crate::provider) fn take(&mut self, token: Token<'_>, extras: &mut Extras) -> bool {
        let (is_type, named) = (std::mem::take(&mut self.is_at_type), self.named.take());
        match (token, self.depth) {
            (Token::Open(Container::Object), Depth::List) => {
                (self.depth, self.tool, self.is_free) = (Depth::Item, None, false);
            }
            (Token::Open(Container::Object), Depth::Item) if let Some(part) = named => {
                self.depth = part
            }
            (Token::Open(_), _) => return false,
            (Token::Close, Depth::Action | Depth::Environment) => self.depth = Depth::Item,
            (Token::Close, Depth::Item) => {
                if let Some(count) = self.tool.and_then(|it| self.counts.get_mut(it)) {
                    *count += u64::from(!self.is_free);
                }
                self.depth = Depth::List;
            }
            (Token::Key(b"action"), _) => self.named = Some(Depth::Action),
            (Token::Key(b"environment"), _) => self.named = Some(Depth::Environment),
            (Token::Key(key), _) => self.is_at_type = key == b"type",
            // A shell runs at the caller, unless it is in a container.
            (Token::Text(text), Depth::Environment)
                if is_type && text.starts_with(b"container") =>
            {
                extras.add(b"container")
            }
            (Token::Text(text), Depth::Item) if is_type => {
                let name = text.strip_suffix(b"_call");
                self.tool = TOOLS.iter().position(|it| Some(it.as_bytes()) == name);
                if self.tool.is_none() && name.is_some_and(|it| it != b"function") {
                    extras.add(text);
                }
            }
            (Token::Text(text), Depth::Action) if is_type => self.is_free = text != b"search",
            (Token::Close | Token::Text(_) | Token::Atom(_), _) => {}
        }
        true
    }
}

/// The fields that add these calls to a usage object. None if there is no usage, or if it has counts of its own.
pub(in crate::provider) fn missing_from(
    usage: &Map<String, Value>,
    counts: Counts,
) -> Option<Map<String, Value>> {
    let mut details = Map::new();
    for (tool, count) in TOOLS.into_iter().zip(counts).filter(|it| it.1 > 0) {
        let (requests, calls) = (format!("{tool}_requests"), format!("{tool}_calls"));
        let has_count =
            |it: &Value| it.get(requests.as_str()).is_some() || it.get(calls.as_str()).is_some();
        if !usage.values().any(has_count) {
            details.insert(requests, Value::from(count));
        }
    }
    let is_missing = !usage.is_empty() && !details.is_empty();
    is_missing.then(|| Map::from_iter([("server_tool_use".to_owned(), Value::Object(details))]))
}
