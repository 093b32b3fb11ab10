//! The usage object of a response: merged from the events of a stream, and cut to what a cluster reads.

pub(super) mod choices;
pub(super) mod searches;

use crate::limits::{EXTRA_NAME_BYTES_MAX, EXTRAS_MAX, SEARCH_QUERIES_MAX, USAGE_FIELDS_MAX};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use weir_proto::limits::RESPONSE_USAGE_BYTES_MAX;

/// The usage objects of one body, merged.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    fields: Map<String, Value>,
    /// An upper bound of the bytes that the fields take as JSON.
    bytes: usize,
    /// True if an object was too long to be kept whole, so that the call may have used more.
    pub(super) is_cut: bool,
    /// The most calls of each tool that one event has listed. Each list repeats the earlier ones.
    pub(super) searches: searches::Counts,
    /// True if the fields are from the choices, because the answer as a whole has had none.
    pub(super) is_of_choices: bool,
    /// Gemini's search queries, of which Google bills each different one once. Only their number is passed on.
    queries: BTreeSet<String>,
    /// True if Gemini's answer rests on Google Maps, which has a fee.
    pub(super) has_maps: bool,
    /// The last `tool_usage` of OpenAI's Responses API that has counted anything.
    tools: Option<Value>,
    pub(super) extras: Extras,
}

impl Usage {
    /// Adds the fields of a later event, which take at most so many bytes as JSON. Those of a choice count only while the answer
    /// as a whole has none. Returns true if any were added.
    pub(super) fn add(
        &mut self,
        later: Map<String, Value>,
        bytes: usize,
        is_of_choice: bool,
    ) -> bool {
        if later.is_empty() || (is_of_choice && !self.is_of_choices && !self.fields.is_empty()) {
            return false;
        }
        if self.is_of_choices && !is_of_choice {
            self.fields.clear();
        }
        self.is_of_choices = is_of_choice;
        let counts = |name| later.get(name).is_some_and(counts_anything);
        let tells_all =
            counts("input_tokens") || counts("prompt_tokens") || counts("promptTokenCount");
        merge(&mut self.fields, later, tells_all);
        self.bytes += bytes;
        // Events with ever new names must not fill the memory.
        if self.bytes > 4 * RESPONSE_USAGE_BYTES_MAX {
            self.bytes = fitted(&mut self.fields, RESPONSE_USAGE_BYTES_MAX).len();
        }
        true
    }

    /// Notes a search query of Gemini. Empty ones are free.
    pub(super) fn add_query(&mut self, query: String) {
        if query.is_empty() || self.queries.contains(&query) {
            return;
        }
        if self.queries.len() < SEARCH_QUERIES_MAX {
            self.queries.insert(query);
        } else {
            self.is_cut = true;
        }
    }

    /// Notes a `tool_usage`, unless it has only zeros, as that of most answers does.
    pub(super) fn set_tools(&mut self, tools: Map<String, Value>) {
        if tools.values().any(counts_anything) {
            self.tools = Some(Value::Object(tools));
        }
    }

    /// The usage as JSON, with the use that the answer has told outside it, and whether some of either is missing.
    pub(super) fn finish(mut self) -> (String, bool) {
        if let Some(missing) = searches::missing_from(&self.fields, self.searches) {
            merge(&mut self.fields, missing, false);
        }
        let queries = (!self.queries.is_empty()).then(|| Value::from(self.queries.len()));
        let has_images = (self.tools.as_ref()).is_some_and(|it| counts_anything(&it["image_gen"]));
        if has_images {
            self.extras.0.remove("image_generation_call");
        }
        let extras = Map::from_iter(self.extras.0.into_iter().map(|name| (name, Value::from(1))));
        let maps = self.has_maps.then(|| Value::from(1));
        for (name, value) in [
            ("web_search_queries", queries),
            ("maps_requests", maps),
            ("tool_usage", self.tools),
            ("extras", (!extras.is_empty()).then(|| extras.into())),
        ] {
            if let Some(value) = value
                && !self.fields.is_empty()
            {
                self.fields.entry(name).or_insert(value);
            }
        }
        let count = self.fields.len();
        let text = fitted(&mut self.fields, RESPONSE_USAGE_BYTES_MAX);
        (text, self.is_cut || self.fields.len() < count)
    }
}

/// The names of what an answer shows beside its usage, and what may have a fee. The cluster's profile knows which are free.
#[derive(Clone, Debug, Default)]
pub(super) struct Extras(BTreeSet<String>);

impl Extras {
    pub(super) fn add(&mut self, name: &[u8]) {
        if self.0.len() < EXTRAS_MAX {
            let is_of_name = |it: &u8| it.is_ascii_alphanumeric() || b"_-".contains(it);
            let is_plain = name.len() <= EXTRA_NAME_BYTES_MAX && name.iter().all(is_of_name);
            let name = str::from_utf8(name).ok().filter(|_| is_plain);
            self.0.insert(name.unwrap_or("other").to_owned());
        }
    }
}

/// True if a value is or has a number above 0.
fn counts_anything(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.as_f64().is_some_and(|it| it > 0.0),
        Value::Array(items) => items.iter().any(counts_anything),
        Value::Object(fields) => fields.values().any(counts_anything),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}

/// Later values replace earlier ones. Zeros do so only beside a count of the input, since some gateways send them for what an event
/// does not tell.
fn merge(known: &mut Map<String, Value>, later: Map<String, Value>, tells_all: bool) {
    for (name, value) in later {
        let has_room = known.len() < USAGE_FIELDS_MAX;
        match (known.get_mut(&name), value) {
            (Some(Value::Object(known)), Value::Object(later)) => merge(known, later, tells_all),
            (Some(_), value) if value == 0 && !tells_all => {}
            (Some(known), value) => *known = value,
            (None, value) if has_room => drop(known.insert(name, value)),
            (None, _) => {}
        }
    }
}

/// Cuts a usage object to so many bytes, if it is longer.
pub(crate) fn shorten(usage: &mut String, bytes_max: usize) {
    if usage.len() > bytes_max {
        let mut fields = serde_json::from_str(usage).unwrap_or_default();
        *usage = fitted(&mut fields, bytes_max);
    }
}

/// Removes fields until the rest fits, and returns that as JSON. The longest go first, which leaves the totals.
fn fitted(usage: &mut Map<String, Value>, bytes_max: usize) -> String {
    let text = serde_json::to_string(usage).unwrap_or_default();
    let Some(mut excess) = text.len().checked_sub(bytes_max).filter(|it| *it > 0) else {
        return if usage.is_empty() {
            String::new()
        } else {
            text
        };
    };
    let sized =
        |(name, value): (&String, &Value)| (name.len() + value.to_string().len(), name.clone());
    let mut fields = Vec::from_iter(usage.iter().map(sized));
    fields.sort_unstable();
    while excess > 0
        && let Some((bytes, name)) = fields.pop()
    {
        usage.remove(&name);
        excess = excess.saturating_sub(bytes + 4);
    }
    fitted(usage, bytes_max)
}
