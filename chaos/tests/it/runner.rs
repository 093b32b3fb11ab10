//! The program `weir-chaos`, as its users and `.ci/simulate` call it.

use serde_json::Value;
use std::process::Command;

/// Runs it; returns the exit code, standard output and standard error.
fn chaos<'a>(arguments: impl IntoIterator<Item = &'a str>) -> (i32, String, String) {
    // At the lowest priority: a simulation has no deadline, but tests with real processes run beside it.
    let mut command = Command::new("nice");
    command
        .args(["-n", "19", env!("CARGO_BIN_EXE_weir-chaos")])
        .args(arguments);
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

fn json(line: &str) -> (i32, Value) {
    let (code, out, told) = chaos(line.split(' ').chain(["--json"]));
    (code, serde_json::from_str(&out).expect(&told))
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn a_run_that_passes_counts_its_faults_and_records_no_seed() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = "run --json --seeds 1 --faults kill,partition --failed-seeds";
    let (code, out, progress) = chaos(line.split(' ').chain(file.path().to_str()));
    let summary: Value = serde_json::from_str(&out).expect(&progress);
    assert_eq!(
        (code, &summary["seeds"], &summary["violations"]),
        (0, &1.into(), &0.into()),
        "{out}"
    );
    let faults = summary["faults"].as_object().unwrap();
    assert!(faults.keys().eq(["kill", "partition"]), "{out}");
    assert!(
        faults.values().all(|count| count.as_u64() > Some(0)),
        "{out}"
    );
    assert!(progress.starts_with("[1/1] seed 1"), "{progress}");
    assert_eq!(std::fs::read(file.path()).unwrap(), b"");
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn a_failure_names_the_command_that_repeats_it_exactly() {
    let (code, first) = json("replay 1 --faults crash-after-vote --bug vote-not-synced");
    let failure = &first["failures"][0];
    assert_eq!(
        (code, &failure["check"]),
        (1, &"one-vote-per-term".into()),
        "{first}"
    );
    let (_cargo, line) = failure["replay"]
        .as_str()
        .unwrap()
        .split_once(" -- ")
        .unwrap();
    assert_eq!(json(line), (code, first.clone()));
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn throttled_nodes_shed_a_crowd_and_let_no_call_through() {
    let (code, summary) = json("replay 0 --scenario crowd-at-throttled-nodes");
    assert_eq!(code, 0, "{summary}");
    let count = |event: &str| summary["events"][event].as_u64().unwrap_or(0);
    // A tenth of the HTTP calls. Nodes that do not shed still refuse a few, when their retries are spent.
    assert!(count("crowd-http-shed") >= 400, "{summary}");
    assert!(count("crowd-library-shed") > 0, "{summary}");
    assert!(count("crowd-call-granted") > 0, "{summary}");
}

#[test]
#[ignore = "simulates for long; .ci/nightly runs it"]
fn a_fault_that_never_took_hold_fails_the_run() {
    use clap::ValueEnum;
    // Those that seeds have do not all fit into one minute.
    let all = weir_chaos::world::Fault::value_variants()
        .iter()
        .filter(|it| **it != weir_chaos::world::Fault::Throttle)
        .map(ToString::to_string);
    let (code, summary) = json(&format!(
        "replay 1 --faults {}",
        Vec::from_iter(all).join(",")
    ));
    assert_eq!(
        (code, &summary["failures"][0]["check"]),
        (4, &"took-hold".into()),
        "{summary}"
    );
}

#[test]
fn wrong_arguments_are_named_and_are_no_verdict() {
    for (line, named) in [
        ("run --seeds 5..5", "--seeds"),
        ("run --seeds 0..0", "--seeds"),
        ("run --seeds 1-9", "--seeds"),
        ("run --faults flood", "--faults"),
        ("run --jobs 0", "--jobs"),
        ("replay x", "<SEED>"),
        ("replay 1 --bug none", "--bug"),
        (
            "replay 1 --scenario leader-killed --faults kill",
            "--faults",
        ),
        ("regressions --failed-seeds no/such/file", "no/such/file"),
    ] {
        let (code, _, error) = chaos(line.split(' '));
        assert!(
            code == 64 && error.contains(named),
            "{line}: {code}, {error}"
        );
    }
}

#[test]
fn a_wrong_line_among_the_failed_seeds_is_named_before_any_runs() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}7 # fine\r\n# too\r8 --faults flood\r\n").unwrap();
    let (code, _, error) = chaos([
        "regressions",
        "--failed-seeds",
        file.path().to_str().unwrap(),
    ]);
    assert!(
        code == 64 && error.contains("line 3") && !error.contains("seed 7"),
        "{error}"
    );
}

#[test]
fn a_standard_error_that_cannot_be_written_leaves_the_exit_code() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir-chaos"));
    command.args(["regressions", "--failed-seeds", "no/such/file"]);
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    assert_eq!(command.stderr(closed).status().unwrap().code(), Some(64));
}

#[test]
fn seeds_take_turns_at_http_and_upgrades_and_some_have_both() {
    use weir_chaos::world::{Fault, Plan};
    let seeds = |has: fn(Plan) -> bool| Vec::from_iter((0..40).filter(|it| has(Plan::draw(*it))));
    assert_eq!(seeds(|it| it.calls_over_http), [4, 12, 20, 28, 36]);
    assert_eq!(seeds(|it| it.credit), [7, 17, 27, 36, 37]);
    assert_eq!(seeds(|it| it.routing), [5, 18, 31]);
    assert_eq!(seeds(|it| it.bills), [6, 14, 15, 24, 33]);
    assert_eq!(
        seeds(|it| it.faults.contains(&Fault::Upgrade)),
        [3, 14, 25, 36]
    );
}

#[test]
fn seeds_without_options_combine_the_features_and_upgrade_from_levels_4_and_5() {
    use weir_chaos::mix::Mix;
    use weir_chaos::world::{Fault, Plan};
    // As many as .ci/nightly runs.
    let plans = Vec::from_iter((0..1_000).map(Plan::draw));
    let callers: [fn(&Plan) -> bool; 3] = [|it| it.bills, |it| it.credit, |it| it.routing];
    let beside: [fn(&Plan) -> bool; 6] = [
        |it| it.mix == Mix::ALL,
        |it| it.prepays,
        |it| it.faults.contains(&Fault::Blackout),
        |it| it.faults.contains(&Fault::PolicyChange),
        |it| it.faults.contains(&Fault::Upgrade) && it.upgrades_from.0 == 4,
        |it| it.faults.contains(&Fault::Upgrade) && it.upgrades_from.0 == 5,
    ];
    for (row, has_callers) in callers.iter().enumerate() {
        for (column, has) in beside.iter().enumerate() {
            let is_drawn = plans.iter().any(|it| has_callers(it) && has(it));
            assert!(is_drawn, "no seed has callers {row} with {column}");
        }
    }
}
