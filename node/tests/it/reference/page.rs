//! A page of `docs/reference`, parts of which are generated from the code.
//!
//! A part stands between `<!-- begin generated: NAME -->` and `<!-- end generated -->`. The text around the parts is
//! written by hand, and stays as it is.

use std::path::Path;

const BEGIN: &str = "<!-- begin generated: ";
const END: &str = "<!-- end generated -->";

/// Fails unless the page has exactly these parts, given as name and Markdown. With `WEIR_GOLDEN=write` it rewrites them.
pub(crate) fn check(page: &str, parts: &[(&str, String)]) {
    let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let found = std::fs::read_to_string(pages.join(page)).unwrap();
    let count = found.matches(BEGIN).count();
    assert_eq!(count, parts.len(), "the number of parts in {page}");
    let mut expected = found.clone();
    for (name, text) in parts {
        let begin = format!("{BEGIN}{name} -->\n");
        let (before, rest) = expected.split_once(&begin).expect(&begin);
        let (_, after) = rest.split_once(END).expect(END);
        expected = format!("{before}{begin}\n{}\n\n{END}{after}", text.trim());
    }
    if std::env::var("WEIR_GOLDEN").is_ok_and(|mode| mode == "write") {
        std::fs::write(pages.join(page), expected).unwrap();
        return;
    }
    let mut lines = found.lines().zip(expected.lines());
    assert!(
        found == expected,
        "docs/reference/{page} is out of date; run this test with WEIR_GOLDEN=write. The first line that differs, in \
         the page and from the code: {:#?}",
        lines.find(|(found, expected)| found != expected)
    );
}

/// A Markdown table. Its cells are Markdown on one line.
pub(crate) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = format!("| {} |\n{}|\n", headings.join(" | "), "|---".repeat(N));
    for row in rows {
        let cells = row.map(|cell| cell.replace('|', r"\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// Help text as Markdown on one line, with a full stop. What it has in backticks stays code.
pub(crate) fn sentence(help: &str) -> String {
    let line = Vec::from_iter(help.split_whitespace()).join(" ");
    let (mut text, mut in_code) = (String::new(), false);
    for letter in line.chars() {
        in_code ^= letter == '`';
        if !in_code && "*<~$".contains(letter) {
            text.push('\\');
        }
        text.push(letter);
    }
    if !text.is_empty() && !text.ends_with('.') {
        text.push('.');
    }
    text
}

/// The items as code, separated by commas.
pub(crate) fn code(items: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    Vec::from_iter(items.into_iter().map(|item| format!("`{item}`"))).join(", ")
}
