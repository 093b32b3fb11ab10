//! Finds what all calls of a conversation begin with: the system prompt and the first message.
//!
//! Only their texts count. SDKs move markers for caching from turn to turn, and with them change a text into a list of blocks.

use crate::limits::OPENING_TEXTS_MAX;
use std::ops::Range;

/// How a text of Claude Code's system prompt begins that has a checksum of each request.
const BILLING_TEXT: &str = "\"x-anthropic-billing-header";

/// The places in a JSON body that tell its conversation.
#[derive(Clone, Debug, Default)]
pub(in crate::request) struct Opening {
    /// The value of `prompt_cache_key`.
    pub(in crate::request) cache_key: Option<Range<usize>>,
    /// The value of `metadata.session_id`, or of a `metadata.user_id` that names a session. A mere user may have any number.
    pub(in crate::request) session: Option<Range<usize>>,
    /// The texts of the system prompt and the first message, in the order of the body.
    pub(in crate::request) texts: Vec<Range<usize>>,
    reading: Reading,
}

/// The part of a body that the walk is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Reading {
    #[default]
    Other,
    CacheKey,
    Metadata,
    System,
    /// The messages up to the first that is no system prompt. Their list begins at this offset.
    Messages {
        start: usize,
        is_system: bool,
    },
}

impl Opening {
    /// Takes a key at the top of the body, in its quotes, whose value begins at `start`.
    pub(super) fn enter(&mut self, key: &str, start: usize) {
        self.reading = match key.trim_matches('"') {
            "prompt_cache_key" => Reading::CacheKey,
            "metadata" => Reading::Metadata,
            "system" | "instructions" | "systemInstruction" | "system_instruction" => {
                Reading::System
            }
            "messages" | "input" | "contents" | "prompt" => Reading::Messages {
                start,
                is_system: false,
            },
            _ => Reading::Other,
        };
    }

    /// Takes a key at any depth and its value, which is a string that begins at `start`. Both are in their quotes.
    pub(super) fn note_entry(&mut self, key: &str, raw: &str, start: usize) {
        if self.reading == Reading::Metadata
            && (key == "\"session_id\"" || (key == "\"user_id\"" && raw.contains("session")))
        {
            self.session = Some(start..start + raw.len());
        }
    }

    /// Takes a string in its quotes that begins at `start`. `is_text` says that a model reads it.
    pub(super) fn note_string(&mut self, raw: &str, start: usize, is_text: bool) {
        let at = start..start + raw.len();
        match self.reading {
            _ if raw.len() <= 2 || raw.starts_with(BILLING_TEXT) => {}
            Reading::CacheKey => self.cache_key = Some(at),
            Reading::System | Reading::Messages { .. }
                if is_text && self.texts.len() < OPENING_TEXTS_MAX =>
            {
                self.texts.push(at);
            }
            Reading::System | Reading::Messages { .. } | Reading::Metadata | Reading::Other => {}
        }
    }

    /// Takes the value of a message's `role`, in its quotes.
    pub(super) fn note_role(&mut self, role: &str) {
        if let Reading::Messages { is_system, .. } = &mut self.reading {
            *is_system = matches!(role, "\"system\"" | "\"developer\"");
        }
    }

    /// Takes the end of an item of the list that begins at `list_start`.
    pub(super) fn end_item(&mut self, list_start: usize) {
        if let Reading::Messages { start, is_system } = self.reading
            && start == list_start
        {
            self.reading = match is_system {
                true => Reading::Messages {
                    start,
                    is_system: false,
                },
                false => Reading::Other,
            };
        }
    }
}
