//! `spend`: a month's report for people. Bills come from the ledger.

use crate::ctl::{CtlError, Form, http, show};
use clap::Args;
use serde_json::Value;
use time::{Date, Month, OffsetDateTime};
use weir_client::Client;
use weir_node::exit::Exit;

/// The most rows that a node puts into a page.
const PAGE_SIZE: usize = 1_000;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct SpendArgs {
    /// The month in UTC: this, last, or one such as 2026-11.
    #[arg(long, default_value = "this", value_parser = first_day_of)]
    month: Date,
    /// What each row is about.
    #[arg(long, default_value = "tenant", value_parser = ["tenant", "model", "target", "day"])]
    by: String,
    /// Only the spend of this tenant.
    #[arg(long)]
    tenant: Option<String>,
    /// Only the spend at this target.
    #[arg(long)]
    target: Option<String>,
    /// Print CSV, for a spreadsheet.
    #[arg(long)]
    csv: bool,
}

fn first_day_of(text: &str) -> Result<Date, String> {
    let this = OffsetDateTime::now_utc().date().replace_day(1).ok();
    let written = || {
        let (year, month) = text.trim().split_once('-').filter(|it| it.0.len() == 4)?;
        Date::from_calendar_date(
            year.parse().ok()?,
            Month::try_from(month.parse::<u8>().ok()?).ok()?,
            1,
        )
        .ok()
    };
    let first = match text.trim() {
        "this" => this,
        "last" => this.and_then(|it| it.previous_day()?.replace_day(1).ok()),
        _ => written(),
    };
    first.ok_or_else(|| "write this, last, or a year and a month such as 2026-11".into())
}

/// A report that lacks something is no success.
pub(in crate::ctl) async fn run(
    client: &Client,
    args: SpendArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    if args.csv && form == Form::Json {
        return Err(CtlError::usage(
            "--csv and --output json exclude each other",
        ));
    }
    let first = args.month;
    let last = first
        .replace_day(first.month().length(first.year()))
        .unwrap_or(first);
    let filters = [("tenant", &args.tenant), ("target", &args.target)];
    let query = form_urlencoded::Serializer::new(format!(
        "from_day={first}&to_day={last}&by=SPEND_BY_{}",
        args.by.to_uppercase()
    ))
    .extend_pairs(
        filters
            .iter()
            .filter_map(|(name, value)| Some((name, value.as_ref()?))),
    )
    .finish();
    let (text, is_incomplete) = if args.csv {
        let answer = http::request(client, &format!("/v1/spend.csv?{query}"), None).await?;
        (answer.text, answer.is_incomplete)
    } else {
        let report = read(client, &query).await?;
        let is_incomplete = report.get("incomplete") == Some(&Value::Bool(true));
        (
            show::spend(&report, &args.by, &format!("{first} to {last}"), form),
            is_incomplete,
        )
    };
    if is_incomplete {
        eprintln!(
            "warning: this lacks spend that a node has lost, or could not tell; `weir ctl ledger` has all bills"
        );
    }
    Ok((
        text,
        if is_incomplete {
            Exit::Failed
        } else {
            Exit::Success
        },
    ))
}

/// The last page, with the rows of all.
async fn read(client: &Client, query: &str) -> Result<Value, CtlError> {
    let mut all = Vec::new();
    loop {
        let path = format!(
            "/v1/spend?{query}&page_size={PAGE_SIZE}&offset={}",
            all.len()
        );
        let mut page = http::request(client, &path, None).await?.json();
        let Some(rows) = page.get_mut("rows").and_then(Value::as_array_mut) else {
            return Ok(page);
        };
        let is_last = rows.len() < PAGE_SIZE;
        all.append(rows);
        if is_last {
            *rows = all;
            return Ok(page);
        }
    }
}
