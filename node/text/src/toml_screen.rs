//! Finds a syntax error in a large TOML file in little memory.
//!
//! The parser keeps all tokens and values of a text before it reports the first mistake, which can take sixty times the text's size.
//! So a large text is first parsed in pieces, each of which is valid if the whole is. A piece is some lines, or some entries of a
//! list or an inline table. It is blanked out afterwards, so that the piece around it stays small.

use toml::de::DeTable;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// A piece ends with the first line or entry after so many bytes.
const PIECE_BYTES: usize = 32 * 1024;
/// The entries of one list or inline table. Only the list of all targets can have more, in a file above 4 MiB ...
const ENTRIES_MAX: usize = 250_000;
/// ... which may have one for so many bytes.
const BYTES_PER_ENTRY: usize = 16;
/// The tokens of one line or entry, without those of its inner lists and tables. The longest dotted key has a sixth of that.
const ENTRY_TOKENS_MAX: usize = 1_000;
/// Lists and tables within each other. The parser refuses more than 80.
const DEPTH_MAX: usize = 128;

/// The file, or a list or inline table that is open in it.
#[derive(Default)]
struct Level {
    /// What stands before and after a piece of it to make a file.
    frame: [&'static str; 2],
    start: usize,
    piece_start: usize,
    entries: usize,
    entry_tokens: usize,
}

impl Level {
    fn new(frame: [&'static str; 2], start: usize) -> Level {
        Level {
            frame,
            start,
            piece_start: start + 1,
            ..Level::default()
        }
    }

    /// Parses the piece up to the byte `end` of `text`, and blanks it out in `rest`.
    fn cut(&mut self, text: &str, rest: &mut [u8], end: usize) -> Result<(), String> {
        let (start, [before, after]) = (std::mem::replace(&mut self.piece_start, end), self.frame);
        let piece = rest.get_mut(start..end).unwrap_or_default();
        // One comment or string can make a piece as large as the file, so it is copied only to frame it.
        let mut file = String::from_utf8_lossy(piece);
        if !before.is_empty() {
            file = format!("{before}{file}{after}").into();
        }
        let parsed = DeTable::parse(&file).map(drop);
        piece.fill(b' ');
        parsed.map_err(|error| {
            let offset = start
                + error
                    .span()
                    .map_or(0, |it| it.start.saturating_sub(before.len()));
            at(text, offset.min(end), error.message().trim_end())
        })
    }
}

/// Refuses a text that has a syntax error, or a list that is far longer than any setting allows.
pub(crate) fn screen(text: &str) -> Result<(), String> {
    let entries_max = ENTRIES_MAX.max(text.len() / BYTES_PER_ENTRY);
    let (mut rest, mut file, mut open) = (Vec::from(text), Level::default(), Vec::new());
    let mut follows_newline = false;
    for token in Source::new(text).lex() {
        let (kind, span, is_inner) = (token.kind(), token.span(), !open.is_empty());
        // No comma would end a piece of comments and empty lines.
        if is_inner
            && (kind == TokenKind::Comment || (kind == TokenKind::Newline && follows_newline))
        {
            (rest.get_mut(span.start()..span.end()).unwrap_or_default()).fill(b' ');
        }
        let is_blank = matches!(
            kind,
            TokenKind::Whitespace | TokenKind::Newline | TokenKind::Comment
        );
        follows_newline = kind == TokenKind::Newline || (follows_newline && is_blank);
        let level = open.last_mut().unwrap_or(&mut file);
        if !is_inner && level.entry_tokens == 0 && kind == TokenKind::LeftSquareBracket {
            // The keys before a header belong to another table.
            level.cut(text, &mut rest, span.start())?;
        }
        let ends_entry = kind
            == if is_inner {
                TokenKind::Comma
            } else {
                TokenKind::Newline
            };
        if ends_entry {
            (level.entries, level.entry_tokens) = (level.entries + 1, 0);
        } else if !is_blank {
            level.entry_tokens += 1;
        }
        let is_full = ends_entry && span.end() - level.piece_start > PIECE_BYTES;
        if is_full || level.entry_tokens > ENTRY_TOKENS_MAX {
            level.cut(text, &mut rest, span.end())?;
        }
        if is_inner && level.entries > entries_max {
            return Err(at(
                text,
                level.start,
                "this list or table has too many entries",
            ));
        }
        if kind == TokenKind::LeftSquareBracket {
            open.push(Level::new(["a=[", "]"], span.start()));
        } else if kind == TokenKind::LeftCurlyBracket {
            open.push(Level::new(["a={", "}"], span.start()));
        } else if matches!(
            kind,
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket
        ) {
            open.pop();
        }
        if open.len() > DEPTH_MAX {
            return Err(at(
                text,
                span.start(),
                "lists and tables are nested too deeply",
            ));
        }
    }
    file.cut(text, &mut rest, text.len())
}

/// A message with its place. It does not quote the line, which may hold a secret.
fn at(text: &str, offset: usize, message: &str) -> String {
    let before = text.get(..offset).unwrap_or_default();
    let line = 1 + before.matches('\n').count();
    let column = 1 + before.chars().rev().take_while(|it| *it != '\n').count();
    format!("line {line}, column {column}: {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Targets in all the forms that a line can have, and long lists and tables of several pieces.
    fn valid() -> String {
        let target = "[[target]]\nname = \"\"\"\n[a\n\"\"\"\nlimit = [\n  [1],\n  { a = 1 }, # ]\n]\n  [target.b]\r\ntarget = 1\n";
        let many = |line: fn(u32) -> String| String::from_iter((0..5_000).map(line));
        let lines = many(|it| format!("prices.m{it} = {{ a = 1 }}\n"));
        let list = many(|it| format!("  {{ name = \"é{it}\", a = [1, 2] }}, # ,\n"));
        let table = many(|it| format!("t{it}.a = 1, "));
        let targets = target.repeat(500);
        format!(
            "\u{feff}{targets}{lines}list = [[{list}], [{list} 1]]\ntable = {{ {table} b = 1 }}\n"
        )
    }

    #[test]
    fn a_valid_text_passes() {
        assert!(DeTable::parse(&valid()).is_ok());
        assert_eq!(screen(&valid()), Ok(()));
    }

    #[test]
    fn a_broken_text_is_refused_with_its_place() {
        let after_valid = format!("line {}, column 5", valid().lines().count() + 1);
        let list = |item: &str| format!("a = 1\nb = [{}]", item.repeat(ENTRIES_MAX + 1));
        let inner = format!("[{}],\n", "1,".repeat(PIECE_BYTES));
        for (text, expected) in [
            (valid() + "c = unquoted\n", after_valid.as_str()),
            ("a\n".repeat(PIECE_BYTES), "line 1, column 2"),
            (
                "a=1\n".repeat(PIECE_BYTES),
                "line 2, column 1: duplicate key",
            ),
            (format!("a = [{inner}{inner}oops]"), "line 3, column 1"),
            (list("a\n"), "line 3, column 1"),
            (list("# \n\n") + " oops", "line 500004, column 3"),
            (list("1,"), "line 2, column 5: this list"),
            (list("["), "line 2, column 133: lists and tables are nested"),
        ] {
            let error = screen(&text).unwrap_err();
            assert!(error.starts_with(expected), "{expected}: {error}");
        }
    }
}
