//! Adds up the spend of all nodes, says what it lacks, and makes pages and files of it.

use crate::admin::targets::summary::signed_usd;
use std::cmp::Reverse;
use std::io;
use weir_admission::lean::LeanSort as _;
use weir_history::OTHER;
use weir_history::spend::{
    Amount, Missing, ReadSpend, first_kept, has_forgotten, has_ledgers, has_unmeasured_loss, splits,
};
use weir_proto::v1::{self as wire, SpendBy};
use weir_text::spreadsheet::{self, as_text};

/// The name in the row of a file that has what no node has recorded.
const UNKNOWN: &str = "(unknown)";

/// The rows of some nodes, added up and in their final order.
#[derive(Debug, Default)]
pub(crate) struct Sheet {
    rows: Vec<wire::SpendRow>,
    /// What the rows lack, if anything, and the reader may know.
    missing: Option<Amount>,
    /// The fields that all pages have in common.
    pub(crate) whole: wire::ReadSpendResponse,
}

impl Sheet {
    /// Adds up the answers of nodes; `None` stands for one that gave none. It takes long, and so does dropping the result.
    pub(crate) fn of(
        parts: Vec<(u64, Option<wire::ExportSpendResponse>)>,
        read: &ReadSpend,
    ) -> Sheet {
        let answers = Vec::from_iter(parts.iter().filter_map(|it| it.1.as_ref()));
        // Without ledgers there are no refunds, so each negative row has the correction of another day or of a loss.
        let may_refund = answers.iter().copied().any(has_ledgers);
        let lost = Missing::of(&answers, read.from, read.to).booked_pico_usd;
        let raised_from = if may_refund { -lost } else { i128::MIN };
        Sheet::raised(parts, read, Some(raised_from))
    }

    /// The part of one node. What it lacks is not lost, and a row is negative if it corrects what another node has recorded.
    pub(crate) fn of_node(
        node: u64,
        mut part: wire::ExportSpendResponse,
        read: &ReadSpend,
    ) -> Sheet {
        part.ledgers.clear();
        Sheet::raised(vec![(node, Some(part))], read, None)
    }

    /// A sheet whose negative rows are raised to 0, unless they are below `raised_from` pico-USD. A loss cannot explain such a row,
    /// so it has an operator's refund. `None` raises no row.
    fn raised(
        parts: Vec<(u64, Option<wire::ExportSpendResponse>)>,
        read: &ReadSpend,
        raised_from: Option<i128>,
    ) -> Sheet {
        let answers = Vec::from_iter(parts.iter().filter_map(|it| it.1.as_ref()));
        let mut missing = Missing::of(&answers, read.from, read.to);
        let is_unmeasured = has_unmeasured_loss(&answers, read.from, read.to);
        let from = first_kept(&answers, read.from);
        let is_whole = |it: &wire::ExportSpendResponse| {
            it.trouble.is_empty() && !has_forgotten(it, from, read.to)
        };
        let (mut rows, mut whole) = (Vec::new(), wire::ReadSpendResponse::default());
        for (node, part) in parts {
            if !part.as_ref().is_some_and(is_whole) {
                whole.missing_nodes.push(node);
            }
            let mut part = part.unwrap_or_default();
            let oldest = [whole.oldest_day, part.oldest_day].into_iter();
            whole.oldest_day = oldest.filter(|it| !it.is_empty()).min().unwrap_or_default();
            rows.append(&mut part.rows);
        }
        let (recorded, shown) = add_up(&mut rows, raised_from);
        // A row that was raised to 0 had a reversal of what is lost. The rows and the missing amount still add up to the ledgers.
        missing.amount.add(recorded);
        missing.amount.add(shown.negated());
        let told = Some(missing.amount).filter(|_| missing.bookings > 0 && read.is_of_all());
        let lacks = told.unwrap_or_default();
        let whole = wire::ReadSpendResponse {
            matching: rows.len() as u64,
            micro_usd: shown.micro_usd(),
            calls: shown.calls,
            has_other_tenants: rows.iter().any(|it| it.tenant == OTHER),
            missing_micro_usd: lacks.micro_usd(),
            missing_calls: lacks.calls,
            incomplete: missing.bookings > 0 || is_unmeasured || !whole.missing_nodes.is_empty(),
            ..whole
        };
        Sheet {
            rows,
            missing: told,
            whole,
        }
    }

    pub(crate) fn page(&self, offset: usize, size: usize) -> wire::ReadSpendResponse {
        wire::ReadSpendResponse {
            rows: self.rows.iter().skip(offset).take(size).cloned().collect(),
            ..self.whole.clone()
        }
    }

    /// All rows as CSV, with the columns by which they are split. What is missing comes last, named [`UNKNOWN`] in the column
    /// of the tenant, or else in the only one. Unless it is asked for, there is a column of labels only if some row has one.
    pub(crate) fn csv(&self, by: SpendBy) -> io::Result<String> {
        let split = [
            SpendBy::Day,
            SpendBy::Target,
            SpendBy::Tenant,
            SpendBy::Model,
            SpendBy::Label,
        ];
        let has_labels = by == SpendBy::Label || self.rows.iter().any(|it| !it.label.is_empty());
        let shown = |cells: [&str; 5]| {
            let cells = cells.into_iter().zip(split);
            let cells =
                cells.filter(|(_, it)| splits(by, *it) && (has_labels || *it != SpendBy::Label));
            Vec::from_iter(cells.map(|(cell, _)| as_text(cell)))
        };
        let header = (
            shown(["day", "target", "tenant", "model", "label"]),
            ["calls", "usd"].map(String::from),
        );
        let numbers = |it: Amount| [it.calls.to_string(), signed_usd(it.pico_usd)];
        let row = |it| (shown(names(it)), numbers(Amount::of_row(it)));
        let unknown = match by {
            SpendBy::Unspecified | SpendBy::Label => ["", "", UNKNOWN, "", ""],
            SpendBy::Day | SpendBy::Target | SpendBy::Tenant | SpendBy::Model => [UNKNOWN; 5],
        };
        let missing = self.missing.map(|it| (shown(unknown), numbers(it)));
        let rows = self.rows.iter().map(row).chain(missing);
        let lines = [header].into_iter().chain(rows);
        spreadsheet::csv(lines.map(|(names, numbers)| names.into_iter().chain(numbers)))
    }
}

fn names(row: &wire::SpendRow) -> [&str; 5] {
    [&row.day, &row.target, &row.tenant, &row.model, &row.label]
}

/// Makes one row of those with the same names, raises them as [`Sheet::raised`] says, and sorts them. Returns their sum before and after.
fn add_up(rows: &mut Vec<wire::SpendRow>, raised_from: Option<i128>) -> (Amount, Amount) {
    // Each node's rows are in this order already, so the sort only merges them.
    rows.lean_sort_by(|a, b| names(a).cmp(&names(b)));
    rows.dedup_by(|more, row| {
        let is_same = names(more) == names(row);
        if is_same {
            let mut sum = Amount::of_row(row);
            sum.add(Amount::of_row(more));
            sum.write_to(row);
        }
        is_same
    });
    let (mut recorded, mut shown) = (Amount::default(), Amount::default());
    rows.retain_mut(|row| {
        let amount = Amount::of_row(row);
        let mut raised = amount;
        if raised_from.is_some_and(|lowest| amount.pico_usd >= lowest) {
            (raised.pico_usd, raised.calls) = (amount.pico_usd.max(0), amount.calls.max(0));
        }
        recorded.add(amount);
        shown.add(raised);
        if raised != amount || row.pico_usd.is_empty() {
            raised.write_to(row);
        }
        !raised.is_zero()
    });
    for day in rows.chunk_by_mut(|a, b| a.day == b.day) {
        day.sort_by_cached_key(|it| Reverse(Amount::of_row(it).pico_usd));
    }
    (recorded, shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admission::TenantName;
    use weir_history::spend::Day;

    fn all() -> ReadSpend {
        ReadSpend {
            from: Day(10),
            to: Day(20),
            target: None,
            tenant: None,
            model: None,
            label: None,
            by: SpendBy::Tenant,
            confined: None,
        }
    }

    fn sheet(parts: Vec<(u64, Option<wire::ExportSpendResponse>)>) -> Sheet {
        Sheet::of(parts, &all())
    }

    fn part(rows: &[(&str, &str, i64)]) -> Option<wire::ExportSpendResponse> {
        let row = |&(day, tenant, micro_usd): &(&str, &str, i64)| wire::SpendRow {
            day: day.into(),
            target: "a/x".into(),
            tenant: tenant.into(),
            model: "007".into(),
            micro_usd,
            calls: micro_usd.signum(),
            ..Default::default()
        };
        Some(wire::ExportSpendResponse {
            rows: rows.iter().map(row).collect(),
            oldest_day: rows[0].0.into(),
            ..Default::default()
        })
    }

    #[test]
    fn a_node_that_lacks_some_days_is_named_and_its_other_days_count() {
        let mut lacking = part(&[("2026-03-30", "a", 5)]).unwrap();
        lacking.trouble = "removed".into();
        let whole = sheet(vec![(1, Some(lacking))]).whole;
        assert_eq!((whole.micro_usd, whole.missing_nodes), (5, vec![1]));
    }

    #[test]
    fn a_loss_of_unknown_size_makes_only_its_days_incomplete() {
        for (last_day, is_incomplete) in [(9, false), (10, true), (30, true)] {
            let mut part = part(&[("", "a", 5), ("", "b", -3)]).unwrap();
            part.ledgers.push(wire::RecordedLedger {
                began_us: u64::MAX,
                ranges: vec![wire::BookingRange {
                    last_day,
                    ..Default::default()
                }],
                ..Default::default()
            });
            let whole = sheet(vec![(1, Some(part))]).whole;
            assert_eq!((whole.incomplete, whole.micro_usd), (is_incomplete, 5));
        }
    }

    #[test]
    fn fractions_of_a_micro_usd_add_up_before_they_are_rounded() {
        let fraction = |node| {
            let mut part = part(&[("", "a", 0)]).unwrap();
            part.rows[0].pico_usd = "400000".into();
            (node, Some(part))
        };
        let sheet = sheet((1..=4).map(fraction).collect());
        assert_eq!((sheet.whole.micro_usd, sheet.rows[0].micro_usd), (2, 2));
        let csv = sheet.csv(SpendBy::Tenant).unwrap();
        assert_eq!(csv.lines().last(), Some(r#""a",0,0.0000016"#));
    }

    /// The answer of a node that has missed an estimate of $10 on day 15, and has recorded its correction to $3.
    fn after_a_lost_estimate() -> wire::ExportSpendResponse {
        let totals = |bookings, booked: u64, reversed: u64| wire::LedgerTotals {
            bookings,
            calls: 1,
            booked_pico_usd: format!("{booked}000000000000"),
            reversed_pico_usd: format!("{reversed}000000000000"),
        };
        let range = wire::BookingRange {
            before: Some(totals(1, 10, 0)),
            after: Some(totals(2, 13, 10)),
            first_day: 15,
            last_day: 15,
            began_day: 15,
            restored_at_ms: 0,
        };
        let mut part = part(&[("", "a", -7_000_000)]).unwrap();
        part.rows[0].calls = 0;
        part.ledgers.push(wire::RecordedLedger {
            ranges: vec![range],
            ..Default::default()
        });
        part
    }

    #[test]
    fn the_part_of_one_node_keeps_a_correction_of_what_another_has_recorded() {
        let page = Sheet::of_node(1, after_a_lost_estimate(), &all()).page(0, 9);
        assert_eq!((page.micro_usd, page.matching), (-7_000_000, 1));
        assert!(!page.incomplete);
    }

    #[test]
    fn a_refund_that_no_loss_explains_stays_in_the_row_of_its_label() {
        let mut part = after_a_lost_estimate();
        let mut refund = part.rows[0].clone();
        (refund.label, refund.micro_usd) = ("=ann".into(), -11_000_000);
        part.rows.push(refund);
        let csv = sheet(vec![(1, Some(part))]).csv(SpendBy::Label).unwrap();
        let expected = [
            r#""tenant","label","calls","usd""#,
            r#""a","'=ann",0,-11.00"#,
            r#""(unknown)","",1,3.00"#,
        ];
        assert_eq!(Vec::from_iter(csv.lines()), expected);
    }

    #[test]
    fn only_a_reader_of_everything_learns_the_missing_amount() {
        let of_tenant = ReadSpend {
            tenant: TenantName::new("a").ok(),
            ..all()
        };
        for (read, missing, last) in [
            (
                all(),
                (3_000_000, 1),
                Some(r#""","","(unknown)","",1,3.00"#),
            ),
            (of_tenant, (0, 0), None),
        ] {
            let sheet = Sheet::of(vec![(1, Some(after_a_lost_estimate()))], &read);
            let page = sheet.page(0, 9);
            assert_eq!((page.missing_micro_usd, page.missing_calls), missing);
            assert_eq!((page.incomplete, page.rows), (true, vec![]));
            let csv = sheet.csv(SpendBy::Unspecified).unwrap();
            assert_eq!(csv.lines().nth(1), last);
        }
    }

    #[test]
    fn a_node_is_named_if_it_keeps_fewer_of_its_days_than_another() {
        for (kept, named) in [([16, 1], vec![1]), ([15, 1], vec![]), ([16, 16], vec![])] {
            let mut parts = [after_a_lost_estimate(), Default::default()];
            [parts[0].first_kept_day, parts[1].first_kept_day] = kept;
            let whole = sheet((1..).zip(parts.map(Some)).collect()).whole;
            assert_eq!(whole.missing_nodes, named, "{kept:?}");
        }
    }

    #[test]
    fn each_page_tells_whether_a_row_stands_for_other_tenants() {
        for (last, has_other) in [("b", false), (OTHER, true)] {
            let rows = part(&[("", "a", 5), ("", last, 1)]);
            let first = sheet(vec![(1, rows)]).page(0, 1);
            assert_eq!(first.has_other_tenants, has_other);
        }
    }

    #[test]
    fn the_rows_of_all_nodes_are_added_and_their_names_stay_text() {
        let (first, second) = ("2026-03-30", "2026-03-31");
        let sheet = sheet(vec![
            (
                1,
                part(&[(second, "=1+1", 1), (second, "b", 5), (second, "c", 7)]),
            ),
            (2, None),
            (
                3,
                part(&[
                    (first, "é,\"", 1_500_000),
                    (first, "refunded", -3),
                    (second, "=1+1", 9),
                    (second, "c", -7),
                ]),
            ),
        ]);
        let page = sheet.page(1, 1);
        assert_eq!(
            (page.matching, page.micro_usd, page.calls),
            (3, 1_500_015, 4)
        );
        assert_eq!(
            (page.oldest_day.as_str(), page.missing_nodes),
            (first, vec![2])
        );
        assert_eq!(
            Vec::from_iter(page.rows.iter().map(|it| it.micro_usd)),
            [10]
        );
        let expected = [
            "\u{feff}\"day\",\"target\",\"tenant\",\"model\",\"calls\",\"usd\"",
            r#""2026-03-30","a/x","é,""","'007",1,1.50"#,
            r#""2026-03-31","a/x","'=1+1","'007",2,0.00001"#,
            r#""2026-03-31","a/x","b","'007",1,0.000005"#,
        ];
        let csv = sheet.csv(SpendBy::Unspecified).unwrap();
        assert_eq!(Vec::from_iter(csv.lines()), expected);
    }
}
