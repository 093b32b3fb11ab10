//! Keeps the fields of a JSON line apart from the format's own keys.
//!
//! Both stand in one object, and a parser keeps only one value of a key that is there twice. The format's keys keep their
//! meaning, since readers sort and filter by them, and the field is renamed. That is done here and not where a line is written,
//! because libraries have such fields too, and because the text format has no need for it.

use serde::de::{MapAccess, Visitor};
use serde::{Deserializer as _, Serializer as _};
use serde_json::Value;
use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The format's own keys that stand before the fields. An event's text is its first field.
const LEADING: [&str; 3] = ["timestamp", "level", "message"];
/// The format's own keys that stand after the fields.
const TRAILING: [&str; 3] = ["target", "span", "spans"];

/// Wraps a JSON format with flattened events, so that no line has a key twice.
pub(super) struct UniqueKeys<F>(pub(super) F);

impl<S, N, F> FormatEvent<S, N> for UniqueKeys<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let names = event.fields().map(|field| field.name());
        let mut taken = names.filter(|name| LEADING.contains(name) || TRAILING.contains(name));
        // Nearly every line has only its text among them.
        if matches!((taken.next(), taken.next()), (None | Some("message"), None)) {
            return self.0.format_event(context, writer, event);
        }
        let mut line = String::new();
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        match renamed(&line, event.metadata().target()) {
            Some(line) => writeln!(writer, "{line}"),
            None => writer.write_str(&line),
        }
    }
}

/// A line of this module, with new names for the fields that repeat a key of the format. `None` if it is no JSON object.
fn renamed(line: &str, module: &str) -> Option<String> {
    let mut reader = serde_json::Deserializer::from_str(line);
    let entries = reader.deserialize_map(Entries).ok()?;
    let unique = entries.iter().enumerate().map(|(at, (key, value))| {
        let is_same = |(other, _): &(String, Value)| other == key;
        let collides = if TRAILING.contains(&key.as_str()) {
            entries.iter().skip(at + 1).any(is_same)
        } else {
            entries.iter().take(at).any(is_same)
        };
        let key = match (collides, key.as_str()) {
            (false, _) => key.clone(),
            // Weir's other lines have their target under this key. A library means something else by the word.
            (true, "target") if module.starts_with("weir") => "target_name".to_owned(),
            (true, _) => format!("{key}_field"),
        };
        (key, value)
    });
    let mut bytes = Vec::new();
    let written = serde_json::Serializer::new(&mut bytes).collect_map(unique);
    written.ok().and_then(|()| String::from_utf8(bytes).ok())
}

/// Reads the entries of an object in their order, with those that repeat a key.
struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The JSON line that `log` writes, without its time, as a parser sees it.
    fn parsed(log: impl FnOnce()) -> Value {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .json()
            .flatten_event(true)
            .with_writer(file.reopen().unwrap())
            .map_event_format(UniqueKeys);
        tracing::subscriber::with_default(subscriber.finish(), log);
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(text.find('\n'), Some(text.len() - 1), "{text}");
        let mut line: Value = serde_json::from_str(&text).unwrap();
        let time = line.as_object_mut().unwrap().remove("timestamp");
        assert!(time.unwrap().as_str().unwrap().ends_with('Z'), "{text}");
        line
    }

    #[test]
    fn a_target_is_found_beside_the_module() {
        let target = "llm \"target\":";
        let line = parsed(|| tracing::info!(target: "weir_node", %target, version = 2, "applied"));
        let expected = json!({
            "level": "INFO", "message": "applied", "target": "weir_node", "target_name": target, "version": 2,
        });
        assert_eq!(line, expected);
    }

    #[test]
    fn every_key_of_the_format_keeps_its_meaning_and_no_field_is_lost() {
        let line = parsed(|| {
            let _span = tracing::info_span!("outer").entered();
            tracing::warn!(
                target: "openraft",
                timestamp = 1, level = 2, message = 3, target = 4, span = 5, spans = 6,
                "text"
            );
        });
        let expected = json!({
            "level": "WARN", "message": "text", "target": "openraft", "span": {"name": "outer"}, "spans": [{"name": "outer"}],
            "timestamp_field": 1, "level_field": 2, "message_field": 3, "target_field": 4, "span_field": 5, "spans_field": 6,
        });
        assert_eq!(line, expected);
    }
}
