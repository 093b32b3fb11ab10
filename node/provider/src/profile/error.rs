//! Why a profile is refused, and where in its file.

use std::ops::Range;
use std::path::{Path, PathBuf};

/// Why the profiles of a folder cannot be used. It reads as `FILE: line 3: KEY: what is wrong; what to do`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {}{problem}", path.display(), line.map(|it| format!("line {it}: ")).unwrap_or_default())]
#[non_exhaustive]
pub struct ProfileError {
    /// The file or folder.
    pub path: PathBuf,
    /// The line, from 1, if one is at fault.
    pub line: Option<usize>,
    /// What is wrong, with the key and the remedy.
    pub problem: String,
}

impl ProfileError {
    pub(super) fn new(path: &Path, problem: impl Into<String>) -> ProfileError {
        ProfileError {
            path: path.to_owned(),
            line: None,
            problem: problem.into(),
        }
    }
}

/// The text of a file, for errors that name a line.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

impl Source {
    /// Decodes a file, which may begin with a byte order mark.
    pub(super) fn new(path: &Path, bytes: &[u8]) -> Result<Source, ProfileError> {
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, ..] | [0, ..] = bytes {
            let problem = "the file is UTF-16; save it as UTF-8";
            return Err(ProfileError::new(path, problem));
        }
        let text = str::from_utf8(bytes).map_err(|error| ProfileError {
            line: Some(line_at(bytes, error.valid_up_to())),
            ..ProfileError::new(path, "not UTF-8; save the file as UTF-8")
        })?;
        Ok(Source {
            path: path.to_owned(),
            text: text.strip_prefix('\u{feff}').unwrap_or(text).to_owned(),
        })
    }

    pub(super) fn error(&self, span: Range<usize>, problem: impl Into<String>) -> ProfileError {
        ProfileError {
            line: Some(line_at(self.text.as_bytes(), span.start)),
            ..ProfileError::new(&self.path, problem)
        }
    }

    /// Puts an error of the TOML parser into the words of the manual.
    pub(super) fn explain(&self, error: &toml::de::Error) -> ProfileError {
        let span = error.span().unwrap_or_default();
        let message = error.message().trim();
        let number = line_at(self.text.as_bytes(), span.start);
        let line = self.text.lines().nth(number - 1).unwrap_or_default().trim();
        let key = line.split_once('=').map(|(key, _)| key.trim());
        let key = key.filter(|it| {
            it.bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
        });
        let key = key.map(|it| format!("{it}: ")).unwrap_or_default();
        // Serde quotes the unknown word first, and then those that it knows.
        let mut quoted = message.split('`').skip(1).step_by(2);
        let word = quoted.next().unwrap_or_default();
        let problem = if message.starts_with("unknown field") {
            format!("unknown key {word:?}; {}", advice(word, quoted))
        } else if message.starts_with("unknown variant") {
            format!("{key}unknown value {word:?}; {}", advice(word, quoted))
        } else if message.starts_with("missing field") {
            format!("the table needs the key {word}")
        } else if ["```", "~~~"].iter().any(|it| line.starts_with(it)) {
            "a Markdown code fence is not TOML; remove the fences around the text".to_owned()
        } else if let Some(odd) = line.chars().find(|it| is_impostor(*it)) {
            let code = u32::from(odd);
            format!(
                "{key}{message}; the line has a typographic or invisible character (U+{code:04X}), so type it again"
            )
        } else if message.contains("escape") {
            format!("{key}{message}; put a pattern between single quotes")
        } else {
            format!("{key}{message}")
        };
        self.error(span, problem)
    }
}

/// True for characters that look like a space, a quote or nothing.
fn is_impostor(character: char) -> bool {
    matches!(
        character,
        '\u{a0}' | '\u{2000}'..='\u{206f}' | '\u{3000}' | '\u{feff}'
    )
}

fn line_at(bytes: &[u8], offset: usize) -> usize {
    1 + bytes.iter().take(offset).filter(|it| **it == b'\n').count()
}

/// Advice on an unknown word: the nearest known one, or else a list of them.
pub(super) fn advice<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    let word = word.to_lowercase();
    let typos = |it: &str| strsim::damerau_levenshtein(&word, it);
    match known.iter().min_by_key(|it| typos(it)) {
        Some(near) if typos(near) <= 1 + word.len() / 5 => format!("did you mean {near:?}?"),
        Some(_) => format!("use one of: {}", known.join(", ")),
        None => "none is declared".to_owned(),
    }
}
