//! The text of a configuration or policy file. Explains what editors, web pages and chats do to such files, where the
//! TOML parser only says what it expected instead.

use crate::toml_screen::screen;
use toml::de::{DeTable, Error};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// The largest file whose syntax errors are explained. Finding a cause parses the file up to three times and keeps every
/// error, which can take hundreds of times its size. Larger files come from programs, and rarely have such slips.
const EXPLAINED_BYTES_MAX: usize = 256 * 1024;

/// Decodes a file.
///
/// # Errors
/// It is not UTF-8, has at most 256 KiB and a syntax error with a known cause, or is larger and has a syntax error or an overlong list.
/// Other errors are left to whoever parses the text.
pub fn decode(bytes: &[u8]) -> Result<&str, String> {
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = bytes {
        return Err("the file is UTF-16; save it as UTF-8".into());
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        let line = line_at(bytes, error.valid_up_to());
        format!("line {line}: not UTF-8; save the file as UTF-8")
    })?;
    if text.len() > EXPLAINED_BYTES_MAX {
        return screen(text).map(|()| text);
    }
    explain_syntax(text).map_or(Ok(text), Err)
}

/// Parses a text.
///
/// # Errors
/// The earliest error in the text. Above 256 KiB it is the first that the parser meets, which can be further down, since
/// the parser checks the structure before the values. Printing the error quotes the text, which may hold secrets.
pub fn parse(text: &str) -> Result<DeTable<'_>, Error> {
    if text.len() > EXPLAINED_BYTES_MAX {
        return Ok(DeTable::parse(text)?.into_inner());
    }
    let (document, errors) = DeTable::parse_recoverable(text);
    let start = |error: &Error| error.span().map_or(usize::MAX, |it| it.start);
    let earliest = errors.into_iter().min_by_key(start);
    earliest.map_or(Ok(document.into_inner()), Err)
}

/// The dots and opening brackets outside strings and comments. The file has no more tables and arrays than that, and counting
/// them takes none of the memory that parsing does.
pub fn openings(bytes: &[u8]) -> usize {
    const OPENINGS: [TokenKind; 3] = [
        TokenKind::Dot,
        TokenKind::LeftCurlyBracket,
        TokenKind::LeftSquareBracket,
    ];
    let text = String::from_utf8_lossy(bytes);
    let tokens = Source::new(&text).lex();
    tokens.filter(|it| OPENINGS.contains(&it.kind())).count()
}

/// The line and perhaps the column with which an error of [`decode`], of the TOML parser or of a policy begins.
pub fn place_in(error: &str) -> Option<(u32, Option<u32>)> {
    let error = error.strip_prefix("TOML parse error at ").unwrap_or(error);
    let place = error.strip_prefix("line ")?.split([':', '\n']).next()?;
    let (line, column) = place.split_once(", column ").unwrap_or((place, ""));
    Some((line.parse().ok()?, column.parse().ok()))
}

/// The line of a byte, from 1.
fn line_at(bytes: &[u8], offset: usize) -> usize {
    1 + bytes.iter().take(offset).filter(|it| **it == b'\n').count()
}

/// The line of the first syntax error.
fn first_wrong_line(text: &str) -> Option<usize> {
    Some(line_at(text.as_bytes(), parse(text).err()?.span()?.start))
}

fn explain_syntax(text: &str) -> Option<String> {
    // A byte order mark is allowed here, and only here.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let number = first_wrong_line(text)?;
    let line = text.lines().nth(number - 1)?;
    if ["```", "~~~"].iter().any(|it| line.trim().starts_with(it)) {
        return Some(format!(
            "line {number}: a Markdown code fence is not TOML; remove the fences around the text"
        ));
    }
    if let Some(mended) = without_digit_commas(line)
        && first_wrong_line(&text.replacen(line, &mended, 1)) != Some(number)
    {
        return Some(format!(
            "line {number}: a number has no commas in TOML; write 1200 or 1_200"
        ));
    }
    // Such characters are fine in strings and comments: they are the cause only if the line is right without them.
    let mended: String = text
        .chars()
        .map(|it| Impostor::of(it).map_or(it, |it| it.meant))
        .collect();
    if first_wrong_line(&mended) == Some(number) {
        return None;
    }
    line.chars().zip(1_usize..).find_map(|(character, column)| {
        let Impostor { name, advice, .. } = Impostor::of(character)?;
        let code = u32::from(character);
        Some(format!(
            "line {number}, column {column}: {name} (U+{code:04X}); {advice}"
        ))
    })
}

/// A line without the commas that stand between two digits; `None` if it has none.
fn without_digit_commas(line: &str) -> Option<String> {
    let is_digit = |at: Option<usize>| {
        at.and_then(|at| line.as_bytes().get(at))
            .is_some_and(u8::is_ascii_digit)
    };
    let is_kept = |&(at, character): &(usize, char)| {
        character != ',' || !is_digit(at.checked_sub(1)) || !is_digit(Some(at + 1))
    };
    let mended = String::from_iter(line.char_indices().filter(is_kept).map(|it| it.1));
    (mended != line).then_some(mended)
}

/// A character that looks like one of TOML's syntax, or like nothing.
struct Impostor {
    name: &'static str,
    meant: char,
    advice: &'static str,
}

impl Impostor {
    fn of(character: char) -> Option<Impostor> {
        const RETYPE: &str = "replace it with an ordinary space";
        let (name, meant, advice) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", ' ', RETYPE),
            '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a typographic space", ' ', RETYPE),
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", ' ', "remove it")
            }
            '\u{2018}'..='\u{201f}' => ("a typographic quote", '"', "replace it with \""),
            _ => return None,
        };
        Some(Impostor {
            name,
            meant,
            advice,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_can_open_a_table_is_counted() {
        assert_eq!(openings(b"[[a.b]]\nc.d = [{ e = 1 }]"), 6);
        assert_eq!(openings(b"'a.b' = \"{[\" # c.d [e]"), 0);
    }

    #[test]
    fn the_cause_is_named_with_its_place() {
        #[rustfmt::skip]
        let cases: [(&[u8], &str); 12] = [
            (b"a = 1\ncap = 1,200,000", "line 2: a number has no commas"),
            (b"a = { cap = 1,200, b = 1 }", "line 1: a number has no commas"),
            ("a = 1\r\nb\u{a0}= 2".as_bytes(), "line 2, column 2: a no-break space (U+00A0)"),
            ("\u{feff}a =\u{a0}1".as_bytes(), "line 1, column 4: a no-break space"),
            ("a = 1\n\u{a0}\nb".as_bytes(), "line 2, column 1: a no-break space"),
            ("a\u{3000}= 1".as_bytes(), "line 1, column 2: a typographic space"),
            ("a = 1\n\u{feff}[b]".as_bytes(), "line 2, column 1: an invisible character"),
            ("a = \u{201c}b\u{201d}".as_bytes(), "line 1, column 5: a typographic quote"),
            (b"```toml\na = 1\n```\n", "line 1: a Markdown code fence"),
            (b"a = 1\n```", "line 2: a Markdown code fence"),
            (b"a = 1\nb = \"\xe9\"", "line 2: not UTF-8"),
            (b"\xff\xfea\0", "the file is UTF-16"),
        ];
        for (bytes, expected) in cases {
            let error = decode(bytes).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn only_a_small_file_is_searched_for_its_earliest_error() {
        let mut text = "a = unquoted\n[unclosed\n".to_owned();
        text += &"#".repeat(EXPLAINED_BYTES_MAX - text.len());
        assert_eq!(first_wrong_line(&text), Some(1));
        text.push('#');
        assert_eq!(first_wrong_line(&text), Some(2));
    }

    #[test]
    fn a_large_file_gets_only_the_message_of_the_parser() {
        let mut text = "cap = 1,200\n".to_owned();
        text += &"#".repeat(EXPLAINED_BYTES_MAX - text.len());
        let explained = decode(text.as_bytes()).unwrap_err();
        text.push('#');
        let plain = decode(text.as_bytes()).unwrap_err();
        let message = DeTable::parse(&text).unwrap_err().message().to_owned();
        assert!(plain.ends_with(&message) && explained != plain, "{plain}");
    }

    #[test]
    fn strings_and_comments_are_not_blamed() {
        for text in [
            "a = \"b\u{a0}c\" # \u{201c}",
            "a = \"\"\"\n```\n\"\"\"",
            "a = [1,200] b",
            "a = unquoted # b\u{a0}c",
        ] {
            assert_eq!(decode(text.as_bytes()), Ok(text));
        }
    }
}
