//! `audit`: who changed what.

use crate::ctl::when::{self, When};
use crate::ctl::{CtlError, Form, show};
use clap::Args;
use weir_client::Client;
use weir_proto::v1 as wire;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct AuditArgs {
    /// Show at most this many records, the newest ones; 0 shows all.
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: usize,
    /// Only records with a higher number, to continue an export.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    after: u64,
    /// Only records since a time ago, such as 90m, or a minute in UTC, such as 2026-11-30T13:45.
    #[arg(long, value_name = "WHEN", value_parser = when::parse)]
    from: Option<When>,
    /// Only records of this principal.
    #[arg(long, value_name = "PRINCIPAL")]
    who: Option<String>,
    /// Only records whose operation or subject contains this text.
    #[arg(long, value_name = "TEXT")]
    what: Option<String>,
}

pub(in crate::ctl) async fn run(
    client: &Client,
    args: AuditArgs,
    form: Form,
) -> Result<String, CtlError> {
    let limit = if args.limit == 0 {
        usize::MAX
    } else {
        args.limit
    };
    let from_s = args.from.map_or(0, |from| from.unix_s(when::now_s()));
    let is_wanted = |record: &wire::AuditRecord| {
        record.number > args.after
            && record.at_unix_us / 1_000_000 >= from_s
            && args.who.as_ref().is_none_or(|who| record.who == *who)
            && args.what.as_ref().is_none_or(|it| record.what.contains(it))
    };
    let mut records = Vec::new();
    let mut before = u64::MAX;
    // One more than is shown tells whether any are left out.
    while records.len() <= limit && before > args.after {
        let page = client
            .audit(wire::ReadAuditRequest {
                before,
                page_size: 0,
            })
            .await?;
        before = page.last().map_or(0, |oldest| oldest.number);
        records.extend(page.into_iter().filter(is_wanted));
    }
    if args.after > 0 && records.len() > limit {
        eprintln!(
            "warning: --limit {limit} leaves out the oldest records after {}; an export needs --limit 0",
            args.after
        );
    }
    records.truncate(limit);
    records.reverse();
    Ok(show::trail(&records, form))
}
