//! Checks requests for spend, and makes pages and files of the rows that nodes export.

use super::read_error;
use crate::access::{Caller, Method};
use crate::admin::Admin;
use crate::error::{internal, malformed};
use crate::limits::{SPEND_DAYS_MAX, SPEND_PAGE_DEFAULT, SPEND_PAGE_MAX};
use crate::operation::normalize::normalize;
use std::cmp::Reverse;
use std::io;
use std::sync::Arc;
use weir_admission::{LabelValue, NameError, TargetName, TenantName};
use weir_history::OTHER;
use weir_history::limits::{SPEND_ROWS_BYTES_MAX, SPEND_ROWS_MAX};
use weir_history::spend::{Day, ReadSpend, Reader};
use weir_proto::error::WireError;
use weir_proto::money;
use weir_proto::v1::{self as wire, SpendBy};
use weir_text::spreadsheet::{self, as_text};

impl Admin {
    /// All rows of what this node has counted, without those of targets and tenants that are not the caller's.
    ///
    /// # Errors
    /// The query is invalid or has too many rows; `OVERLOADED` if too many wait; the node is stopping.
    pub(crate) async fn export_spend(
        &self,
        caller: &Caller,
        mut query: wire::ExportSpendRequest,
    ) -> Result<wire::ExportSpendResponse, WireError> {
        let read = self.check_spend(caller, &mut query)?;
        let rows = self.history.read_spend(read).await;
        rows.map_err(|error| read_error(error, too_many_rows))
    }

    /// One page of what [`Admin::export_spend`] returns.
    pub(crate) async fn read_spend(
        &self,
        caller: &Caller,
        query: wire::ReadSpendRequest,
    ) -> Result<wire::ReadSpendResponse, WireError> {
        let caller = self.authorize(caller, Method::ReadSpend)?;
        let (all, offset, size) = split_request(query)?;
        let (node, part) = (
            self.shards.identity().node,
            self.export_spend(&caller, all).await?,
        );
        let page = move || Ok(Sheet::of(vec![(node.0, Some(part))]).page(offset, size));
        let page = self.threads().offload(page).await;
        page.map_err(|error| internal(&error.to_string()))
    }

    /// Checks a request, and fills in its days so that all nodes read the same.
    pub(crate) fn check_spend(
        &self,
        caller: &Caller,
        query: &mut wire::ExportSpendRequest,
    ) -> Result<ReadSpend, WireError> {
        let caller = self.authorize(caller, Method::ExportSpend)?;
        caller.confine_filters(&query.target, &mut query.tenant)?;
        let mut names = wire::ReadHistoryRequest {
            target: query.target.clone(),
            tenant: query.tenant.clone(),
            ..Default::default()
        };
        // Spend is served without a quorum too; names are then taken as they are.
        drop(normalize(&self.shards, &mut names));
        let to = day("to_day", &mut query.to_day, Day::of(self.now_unix_s()))?;
        let from = day("from_day", &mut query.from_day, to.month())?;
        if to < from || to.0 - from.0 >= SPEND_DAYS_MAX {
            let rule = format!(
                "must be {to} or up to {} days before it",
                SPEND_DAYS_MAX - 1
            );
            return Err(malformed("from_day", rule));
        }
        let unknown = |_| malformed("by", "must be one that this node knows".into());
        let sees_all = caller.sees_all_targets() && caller.sees_all_tenants();
        Ok(ReadSpend {
            from,
            to,
            target: filter("target", &names.target, TargetName::new)?,
            tenant: filter("tenant", &names.tenant, TenantName::new)?,
            model: filter("model", &query.model, LabelValue::new)?,
            by: SpendBy::try_from(query.by).map_err(unknown)?,
            confined: (!sees_all).then(|| Arc::new(caller) as Arc<dyn Reader>),
        })
    }
}

impl Reader for Caller {
    fn sees(&self, target: &str) -> bool {
        Caller::sees(self, target)
    }

    fn sees_all_targets(&self) -> bool {
        Caller::sees_all_targets(self)
    }

    fn sees_tenant(&self, tenant: &str) -> bool {
        Caller::sees_tenant(self, tenant)
    }

    fn sees_all_tenants(&self) -> bool {
        Caller::sees_all_tenants(self)
    }

    fn confinement(&self) -> String {
        Caller::confinement(self)
    }
}

fn day(field: &str, text: &mut String, default: Day) -> Result<Day, WireError> {
    if text.is_empty() {
        *text = default.to_string();
    }
    let rule = "must be a day since 1970, written as 2026-03-31";
    Day::parse(text).ok_or_else(|| malformed(field, rule.into()))
}

fn filter<N>(
    field: &str,
    text: &str,
    new: impl Fn(&str) -> Result<N, NameError>,
) -> Result<Option<N>, WireError> {
    let name = (!text.is_empty()).then(|| new(text)).transpose();
    name.map_err(|error| malformed(field, error.to_string()))
}

fn too_many_rows() -> WireError {
    let rule = format!(
        "must give fewer rows, since a node has more than {SPEND_ROWS_MAX} of them or {} MiB; split by one column only, \
         ask for fewer days, or name a target, a tenant or a model",
        SPEND_ROWS_BYTES_MAX >> 20
    );
    malformed("by", rule)
}

/// The request for all rows, and the offset and size of the page.
pub(crate) fn split_request(
    query: wire::ReadSpendRequest,
) -> Result<(wire::ExportSpendRequest, usize, usize), WireError> {
    let size = match query.page_size as usize {
        0 => SPEND_PAGE_DEFAULT,
        size @ 1..=SPEND_PAGE_MAX => size,
        _ => {
            return Err(malformed(
                "page_size",
                format!("must be at most {SPEND_PAGE_MAX}"),
            ));
        }
    };
    let all = wire::ExportSpendRequest {
        from_day: query.from_day,
        to_day: query.to_day,
        target: query.target,
        tenant: query.tenant,
        model: query.model,
        by: query.by,
        partial: false,
    };
    Ok((all, query.offset as usize, size))
}

/// The rows of some nodes, added up and in their final order.
#[derive(Debug, Default)]
pub(crate) struct Sheet {
    rows: Vec<wire::SpendRow>,
    /// The fields that all pages have in common.
    pub(crate) whole: wire::ReadSpendResponse,
}

impl Sheet {
    /// Adds up the answers of nodes; `None` stands for one that gave none. It takes long, and so does dropping the result.
    pub(crate) fn of(parts: Vec<(u64, Option<wire::ExportSpendResponse>)>) -> Sheet {
        let (mut rows, mut whole) = (Vec::new(), wire::ReadSpendResponse::default());
        for (node, part) in parts {
            if part.as_ref().is_none_or(|it| !it.trouble.is_empty()) {
                whole.missing_nodes.push(node);
            }
            let mut part = part.unwrap_or_default();
            let oldest = [whole.oldest_day, part.oldest_day].into_iter();
            whole.oldest_day = oldest.filter(|it| !it.is_empty()).min().unwrap_or_default();
            rows.append(&mut part.rows);
        }
        // Each part is in this order already, so the sort only merges them.
        rows.sort_by(|a, b| names(a).cmp(&names(b)));
        rows.dedup_by(|more, sum| {
            let is_same = names(more) == names(sum);
            if is_same {
                sum.micro_usd = sum.micro_usd.saturating_add(more.micro_usd);
                sum.calls = sum.calls.saturating_add(more.calls);
            }
            is_same
        });
        rows.retain(|it| (it.micro_usd, it.calls) != (0, 0));
        for day in rows.chunk_by_mut(|a, b| a.day == b.day) {
            day.sort_by_cached_key(|it| Reverse(it.micro_usd));
        }
        whole.matching = rows.len() as u64;
        whole.has_other_tenants = rows.iter().any(|it| it.tenant == OTHER);
        for row in &rows {
            whole.micro_usd = whole.micro_usd.saturating_add(row.micro_usd);
            whole.calls = whole.calls.saturating_add(row.calls);
        }
        Sheet { rows, whole }
    }

    pub(crate) fn page(&self, offset: usize, size: usize) -> wire::ReadSpendResponse {
        wire::ReadSpendResponse {
            rows: self.rows.iter().skip(offset).take(size).cloned().collect(),
            ..self.whole.clone()
        }
    }

    /// All rows as CSV, with the columns by which they are split.
    pub(crate) fn csv(&self, by: SpendBy) -> io::Result<String> {
        let split = [
            SpendBy::Day,
            SpendBy::Target,
            SpendBy::Tenant,
            SpendBy::Model,
        ];
        let shown = |cells: [&str; 4]| {
            let cells = cells.into_iter().zip(split);
            let cells = cells.filter(|(_, it)| by == *it || by == SpendBy::Unspecified);
            Vec::from_iter(cells.map(|(cell, _)| as_text(cell)))
        };
        let header = (
            shown(["day", "target", "tenant", "model"]),
            ["calls", "usd"].map(String::from),
        );
        let row = |it| {
            (
                shown(names(it)),
                [it.calls.to_string(), signed_usd(it.micro_usd)],
            )
        };
        let lines = [header].into_iter().chain(self.rows.iter().map(row));
        spreadsheet::csv(lines.map(|(names, numbers)| names.into_iter().chain(numbers)))
    }
}

fn names(row: &wire::SpendRow) -> [&str; 4] {
    [&row.day, &row.target, &row.tenant, &row.model]
}

/// Micro-USD as a number of dollars, such as `0.25` or `-1.50`.
pub(super) fn signed_usd(micro_usd: i64) -> String {
    let sign = if micro_usd < 0 { "-" } else { "" };
    let usd = money::decimal(micro_usd.unsigned_abs().into(), money::MICRO);
    format!("{sign}{usd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(rows: &[(&str, &str, i64)]) -> Option<wire::ExportSpendResponse> {
        let row = |&(day, tenant, micro_usd): &(&str, &str, i64)| wire::SpendRow {
            day: day.into(),
            target: "a/x".into(),
            tenant: tenant.into(),
            model: "007".into(),
            micro_usd,
            calls: micro_usd.signum(),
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
        let whole = Sheet::of(vec![(1, Some(lacking))]).whole;
        assert_eq!((whole.micro_usd, whole.missing_nodes), (5, vec![1]));
    }

    #[test]
    fn each_page_tells_whether_a_row_stands_for_other_tenants() {
        for (last, has_other) in [("b", false), (OTHER, true)] {
            let rows = part(&[("", "a", 5), ("", last, 1)]);
            let first = Sheet::of(vec![(1, rows)]).page(0, 1);
            assert_eq!(first.has_other_tenants, has_other);
        }
    }

    #[test]
    fn the_rows_of_all_nodes_are_added_and_their_names_stay_text() {
        let (first, second) = ("2026-03-30", "2026-03-31");
        let sheet = Sheet::of(vec![
            (
                1,
                part(&[(second, "=1+1", 1), (second, "b", 5), (second, "c", 7)]),
            ),
            (2, None),
            (
                3,
                part(&[
                    (first, "é,\"", -1_500_000),
                    (second, "=1+1", 9),
                    (second, "c", -7),
                ]),
            ),
        ]);
        let page = sheet.page(1, 1);
        assert_eq!(
            (page.matching, page.micro_usd, page.calls),
            (3, -1_499_985, 2)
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
            r#""2026-03-30","a/x","é,""","'007",-1,-1.50"#,
            r#""2026-03-31","a/x","'=1+1","'007",2,0.00001"#,
            r#""2026-03-31","a/x","b","'007",1,0.000005"#,
        ];
        let csv = sheet.csv(SpendBy::Unspecified).unwrap();
        assert_eq!(Vec::from_iter(csv.lines()), expected);
    }
}
