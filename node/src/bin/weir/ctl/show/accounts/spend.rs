//! The output of `spend`, and the refusals at gateways that follow the list of `tenants`.

use crate::ctl::Form;
use crate::ctl::show::{json_text, lines, table};
use serde_json::Value;
use weir_proto::money::signed_micro_usd;
use weir_proto::v1 as wire;

/// A `report` as the HTTP API has it, whose rows differ `by` one field.
pub(in crate::ctl) fn spend(report: &Value, by: &str, days: &str, form: Form) -> String {
    if form == Form::Json {
        return json_text(report);
    }
    let mut table = table(&[&by.to_uppercase(), "CALLS", "SPEND"]);
    let rows = report
        .get("rows")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let named = rows.map(|row| (row.get(by).and_then(Value::as_str).unwrap_or_default(), row));
    for (name, row) in named.chain([("(total)", report)]) {
        let number = |field| row.get(field).and_then(Value::as_i64).unwrap_or(0);
        table.add_row([
            printable(name),
            number("calls").to_string(),
            signed_micro_usd(number("micro_usd")),
        ]);
    }
    format!("spend from {days} (UTC)\n\n{}", lines(&table))
}

/// A line for each kind of call that a gateway has lately refused; empty if there is none.
pub(in crate::ctl) fn gateway_refusals<'a>(
    refusals: impl Iterator<Item = &'a wire::GatewayRefusal>,
) -> String {
    let line = |it: &wire::GatewayRefusal| {
        let text = format!(
            "  {}: {} with {}, {} s ago: {}",
            it.tenant,
            it.count,
            it.status,
            it.ago_us / 1_000_000,
            it.message
        );
        printable(&text) + "\n"
    };
    match String::from_iter(refusals.map(line)) {
        none if none.is_empty() => none,
        all => format!("\nrefused at gateways:\n{all}"),
    }
}

/// Text that cannot steer a terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
