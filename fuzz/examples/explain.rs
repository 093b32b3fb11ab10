//! Prints an `apply` input as a history, one log entry after another: `cargo run --example explain apply INPUT`.
//! Also runs inputs of any target without libFuzzer: `cargo run --example explain TARGET INPUT...`.

use std::error::Error;
use weir_admission::State;
use weir_fuzz::plan::Plan;
use weir_fuzz::{
    apply, client_frame, gateway_request, http_request, peer_frame, policy_file, profile_file,
    reports, response, snapshot, stored,
};

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let target = args.next().ok_or("which target?")?;
    let run = match target.as_str() {
        "apply" => apply::run,
        "client_frame" => client_frame::run,
        "gateway_request" => gateway_request::run,
        "http_request" => http_request::run,
        "peer_frame" => peer_frame::run,
        "policy_file" => policy_file::run,
        "profile_file" => profile_file::run,
        "reports" => reports::run,
        "response" => response::run,
        "snapshot" => snapshot::run,
        "stored" => stored::run,
        other => return Err(format!("no target {other}").into()),
    };
    for path in args {
        let bytes = std::fs::read(&path)?;
        println!("{path}: {} bytes", bytes.len());
        if target == "apply" {
            print_history(&bytes);
        }
        run(&bytes);
    }
    Ok(())
}

/// Prints the history of an input with its outcomes.
fn print_history(bytes: &[u8]) {
    let mut plan = Plan::new(bytes);
    let mut state = State::default();
    while let Some(entry) = plan.entry() {
        println!("entry {} at {} us", entry.index, entry.stamp.as_micros());
        let outcomes = state.apply(entry.index, entry.stamp, &entry.batch);
        for (operation, outcome) in entry.batch.iter().zip(&outcomes) {
            println!("  {operation:?}\n    -> {outcome:?}");
        }
        plan.note(&outcomes);
        plan.read(&state);
    }
}
