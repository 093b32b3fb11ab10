//! A ledger as a table or as CSV, and what a take did to it.

use crate::ctl::Form;
use crate::ctl::show::{json, json_text, lines, table};
use crate::shell::quoted;
use std::io;
use weir_client::{Ledger, LedgerRow};
use weir_node::admin::targets::summary::total_pico_usd;
use weir_node::plural::counted;
use weir_proto::money::{self, PICO};

/// What each tenant has spent.
pub(in crate::ctl) fn ledger(ledger: &Ledger, form: Form) -> String {
    if form == Form::Json {
        return json_text(&json::ledger(ledger));
    }
    let (target, takes) = (ledger.target(), counted(ledger.takes(), "take"));
    let mut text = format!("ledger of {target} after {takes}: {}\n", sum(ledger.rows()));
    let mut table = table(&["TENANT", "VALUE", "CALLS", "SETTLED", "ESTIMATED", "TOTAL"]);
    for row in ledger.rows() {
        table.add_row([
            row.tenant.as_deref().unwrap_or("(overflow)").to_owned(),
            row.value.as_deref().unwrap_or("-").to_owned(),
            row.calls.to_string(),
            money::pico_usd(row.settled_pico_usd),
            money::pico_usd(row.estimated_pico_usd),
            money::pico_usd(row.total_pico_usd()),
        ]);
    }
    if !ledger.rows().is_empty() {
        text += &format!("\n{}", lines(&table));
    }
    text
}

/// The same as CSV. The overflow row has an empty tenant.
pub(in crate::ctl) fn ledger_csv(ledger: &Ledger) -> io::Result<String> {
    let mut csv = csv::WriterBuilder::new()
        .quote_style(csv::QuoteStyle::NonNumeric)
        .from_writer(Vec::new());
    csv.write_record([
        "target",
        "tenant",
        "value",
        "calls",
        "settled_usd",
        "estimated_usd",
        "total_usd",
    ])?;
    for row in ledger.rows() {
        csv.write_record([
            as_text(ledger.target()),
            as_text(row.tenant.as_deref().unwrap_or_default()),
            as_text(row.value.as_deref().unwrap_or_default()),
            row.calls.to_string(),
            money::decimal(row.settled_pico_usd, PICO),
            money::decimal(row.estimated_pico_usd, PICO),
            money::decimal(row.total_pico_usd(), PICO),
        ])?;
    }
    let bytes = csv.into_inner().map_err(|error| error.into_error())?;
    let text = String::from_utf8(bytes).map_err(io::Error::other)?;
    // Without the mark, Excel reads UTF-8 in a local code page. It stands before the column that scripts need least.
    let mark = if text.is_ascii() { "" } else { "\u{feff}" };
    Ok(format!("{mark}{text}"))
}

/// Puts an apostrophe before a name that a spreadsheet would take for a formula, or would shorten as a number. One that begins
/// with an apostrophe gets a second, so that removing the first always gives the name.
fn as_text(name: &str) -> String {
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

/// Which of the rows that were written are to be billed.
pub(in crate::ctl) fn taken(ledger: &Ledger) -> String {
    let (all, taken, in_doubt) = (ledger.rows(), ledger.taken(), ledger.in_doubt());
    let (takes, target) = (ledger.takes(), quoted(ledger.target()));
    if all.is_empty() {
        return "nothing to take\n".into();
    }
    if taken.len() == all.len() {
        return format!(
            "took {}; the ledger has had {}\n",
            sum(all),
            counted(takes, "take")
        );
    }
    let part = |from: usize, rows: &[LedgerRow]| {
        let (first, last) = (from + 1, from + rows.len());
        let total = money::pico_usd(total_pico_usd(rows));
        format!("rows {first} to {last} of the output ({total})")
    };
    let mut text = String::new();
    if !taken.is_empty() {
        text += &format!("taken:      {}; bill them\n", part(0, taken));
    }
    if !in_doubt.is_empty() {
        let (rows, number) = (part(taken.len(), in_doubt), takes.saturating_add(1));
        text += &format!(
            "unknown:    {rows}; bill them only if take {number} was theirs. `weir ctl ledger {target}` shows the \
             number of takes, and `weir ctl audit --what 'target take'` shows a cluster admin the sums of each\n"
        );
    }
    let from = taken.len() + in_doubt.len();
    if let Some(rest @ [_, ..]) = all.get(from..) {
        text += &format!(
            "not taken:  {}; do not bill them from this output\n",
            part(from, rest)
        );
    }
    text
}

fn sum(rows: &[LedgerRow]) -> String {
    let total = money::pico_usd(total_pico_usd(rows));
    format!("{} with {total}", counted(rows.len(), "row"))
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
