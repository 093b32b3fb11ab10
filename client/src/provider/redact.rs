//! Which parts of an error or a header may reach Weir. The module above promises the result to users.

/// The text that replaces whatever is removed.
const REMOVED: &str = "...";

/// Fields in which errors repeat the request or the answer.
const ECHOES: [&str; 16] = [
    "arguments",
    "body",
    "choices",
    "content",
    "contents",
    "ctx",
    "failed_generation",
    "flagged_input",
    "input",
    "inputs",
    "messages",
    "output",
    "prompt",
    "request",
    "text",
    "value",
];

/// Fields in which errors have their own text, in lower case and without `_`, `-` and `@`.
const TEXTS: [&str; 22] = [
    "code",
    "detail",
    "details",
    "error",
    "errorcode",
    "errordescription",
    "errormessage",
    "errors",
    "errortype",
    "message",
    "msg",
    "object",
    "param",
    "quotaid",
    "quotametric",
    "quotavalue",
    "raw",
    "reason",
    "retrydelay",
    "status",
    "title",
    "type",
];

/// How well-known keys and tokens begin.
const KEY_PREFIXES: [&str; 13] = [
    "sk-",
    "sk_",
    "csk-",
    "gsk_",
    "xai-",
    "hf_",
    "ghp_",
    "github_pat_",
    "xox",
    "AIza",
    "AKIA",
    "ASIA",
    "eyJ",
];

/// Letters and digits in a row from which a word that has both is taken for a key. No model's name has as many.
const RANDOM_RUN_MIN: usize = 16;

/// What becomes of quotations in a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Quotes {
    /// A 429 quotes the names of limits, and does not look at the prompt.
    Keep,
    #[default]
    Remove,
}

pub(super) fn is_echo(field: &str) -> bool {
    ECHOES.iter().any(|it| it.eq_ignore_ascii_case(field))
}

pub(super) fn may_hold_text(field: &str) -> bool {
    let field = field.to_ascii_lowercase();
    let plain = field.replace(['_', '-', '@'], "");
    // OpenRouter puts the headers of the provider behind it into its errors.
    TEXTS.contains(&plain.as_str())
        || plain == "retryafter"
        || (weir_proto::response::is_passed_on(&field) && field != "date")
}

/// The text of a JSON string that may be a name: not empty, at most so long, without spaces, and unlike a key.
pub(super) fn word(raw: &[u8], bytes_max: usize) -> Option<String> {
    as_word(super::lexer::unescaped(raw), bytes_max)
}

/// Like [`word`], but a longer one is cut. A node compares only the start of a service tier.
pub(super) fn cut_word(raw: &[u8], bytes_max: usize) -> Option<String> {
    let mut text = super::lexer::unescaped(raw);
    text.truncate(text.floor_char_boundary(bytes_max));
    as_word(text, bytes_max)
}

fn as_word(text: String, bytes_max: usize) -> Option<String> {
    let is_word = (1..=bytes_max).contains(&text.len())
        && !text.contains(|it: char| it.is_whitespace() || it.is_control())
        && !looks_like_key(&text);
    is_word.then_some(text)
}

/// The text of an error without keys and quotations. `is_cut`: its end is missing, and perhaps that of a quotation.
pub(super) fn message(text: &str, quotes: Quotes, is_cut: bool) -> String {
    let quoted = first_quote(text).filter(|_| quotes == Quotes::Remove);
    let Some((before, quoted)) = quoted.and_then(|at| text.split_at_checked(at)) else {
        return without_keys(text);
    };
    // Up to the last mark, since what is quoted may have marks of its own.
    let closing = match quoted.chars().next() {
        Some('{') => '}',
        Some('[') => ']',
        Some('\u{201c}') => '\u{201d}',
        Some(mark) => mark,
        None => '"',
    };
    let after = match quoted.rsplit_once(closing) {
        Some((inside, after)) if !is_cut && !inside.is_empty() => after,
        Some(_) | None => "",
    };
    let after = after.get(..first_quote(after).unwrap_or(after.len()));
    without_keys(&format!("{before}{REMOVED}{}", after.unwrap_or_default()))
}

fn first_quote(text: &str) -> Option<usize> {
    let mut is_in_word = false;
    text.find(|it: char| {
        let opens = matches!(it, '"' | '`' | '{' | '[' | '\u{201c}') || (it == '\'' && !is_in_word);
        is_in_word = it.is_alphanumeric();
        opens
    })
}

/// The text without the words that look like keys.
pub(super) fn without_keys(text: &str) -> String {
    let is_border = |it: char| !it.is_ascii_alphanumeric() && !matches!(it, '_' | '-' | '*' | '+');
    let (mut kept, mut follows_bearer) = (String::with_capacity(text.len()), false);
    for piece in text.split_inclusive(is_border) {
        let (word, border) = piece.split_at(piece.trim_end_matches(is_border).len());
        let is_key = looks_like_key(word) || (follows_bearer && !word.is_empty());
        kept.extend([if is_key { REMOVED } else { word }, border]);
        follows_bearer = word == "Bearer";
    }
    kept
}

fn looks_like_key(word: &str) -> bool {
    let is_random = |run: &str| {
        run.len() >= RANDOM_RUN_MIN
            && run.bytes().any(|it| it.is_ascii_digit())
            && run.bytes().any(|it| it.is_ascii_alphabetic())
    };
    word.len() >= 8
        && (KEY_PREFIXES.iter().any(|it| word.starts_with(it))
            || word.contains("***")
            || word.split(['_', '-']).any(is_random))
}
