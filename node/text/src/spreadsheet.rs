//! CSV that opens in a spreadsheet without any name turning into a formula or a rounded number.

use std::io;

/// Writes rows of cells. Pass each name through [`as_text`] first.
///
/// # Errors
/// The rows differ in length.
pub fn csv<R: IntoIterator<Item = String>>(
    rows: impl IntoIterator<Item = R>,
) -> io::Result<String> {
    let mut csv = csv::WriterBuilder::new()
        .quote_style(csv::QuoteStyle::NonNumeric)
        .from_writer(Vec::new());
    for row in rows {
        csv.write_record(row)?;
    }
    let bytes = csv.into_inner().map_err(|error| error.into_error())?;
    let mut text = String::from_utf8(bytes).map_err(io::Error::other)?;
    // Without the mark, Excel reads UTF-8 in a local code page.
    if !text.is_ascii() {
        text.insert(0, '\u{feff}');
    }
    Ok(text)
}

/// Puts an apostrophe before a name that a spreadsheet would take for a formula, or would shorten as a number. One that begins
/// with an apostrophe gets a second, so that removing the first always gives the name. The parts of a name with semicolons are
/// treated as names of their own.
pub fn as_text(name: &str) -> String {
    // Where the comma is the decimal sign, spreadsheets begin a new cell after a semicolon.
    Vec::from_iter(name.split(';').map(cell_as_text)).join(";")
}

fn cell_as_text(name: &str) -> String {
    /// Digits of a number that a spreadsheet keeps.
    const DIGITS_KEPT: usize = 15;
    let is_formula = name.starts_with(['\'', '\t', '\r'])
        || (name.trim_start_matches(|it: char| it.is_whitespace() || it == '"'))
            .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let is_kept = |number: u64| number.to_string() == name && name.len() <= DIGITS_KEPT;
    let is_number =
        name.trim().parse::<f64>().is_ok() && name.contains(|it: char| it.is_ascii_digit());
    if is_formula || (is_number && !name.parse().is_ok_and(is_kept)) {
        format!("'{name}")
    } else {
        name.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_a_spreadsheet_would_change_get_an_apostrophe() {
        let changed = "=1+1|+49|-x|@a| =1|\tx|＝1|'x|007|1e5|4.10|1234567890123456";
        for name in changed.split('|') {
            assert_eq!(as_text(name), format!("'{name}"));
        }
        assert_eq!(as_text("x;=1+1;y"), "x;'=1+1;y");
        for name in [
            "", "a;b", "acme", "a=b", "o'neil", "42", "gpt-4.1", "nan", "東京",
        ] {
            assert_eq!(as_text(name), name);
        }
    }
}
