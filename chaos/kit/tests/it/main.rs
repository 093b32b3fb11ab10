//! The kit's arithmetic, and its promise that no process outlives a test. Clusters are tested by their users.

use proptest::prelude::*;
use std::path::Path;
use std::time::Duration;
use weir_kit::stats::{Window, median, percentile, worst_window};
use weir_kit::{Metrics, Process, Program, Signal, retry, until};

const PATIENCE: Duration = Duration::from_secs(40);

#[test]
fn a_window_begins_anywhere_and_excludes_its_end() {
    let arrivals = [18, 0, 9, 9, 12, 19].map(|at| (at, 1));
    let worst = [1, 9, 10, 11, 20].map(|period| worst_window(arrivals, period));
    let expected = [(2, 9), (3, 9), (4, 9), (5, 9), (6, 0)];
    assert_eq!(worst, expected.map(|(units, from)| Window { units, from }));
}

proptest! {
    #[test]
    fn the_sliding_sum_equals_that_of_every_window_from_scratch(
        arrivals in prop::collection::vec((0..100_u64, 0..5_u64), 0..60),
        period in 1..40_u64,
    ) {
        let sum_from = |from| {
            let inside = arrivals.iter().filter(|(at, _)| (from..from + period).contains(at));
            inside.map(|(_, units)| units).sum::<u64>()
        };
        let worst = worst_window(arrivals.clone(), period);
        prop_assert_eq!(Some(worst.units), (0..100).map(sum_from).max());
        prop_assert_eq!(worst.units, sum_from(worst.from));
    }
}

#[test]
fn percentiles_are_by_nearest_rank() {
    let at = |percent| percentile((1..=201_u64).rev(), percent);
    assert_eq!([0, 50, 99, 100].map(at), [1, 101, 199, 201]);
    assert_eq!(median([4.0, 1.0, 3.0, 2.0]), 2.0);
    assert!(median::<f64>([]).is_nan());
}

#[test]
fn a_metric_is_not_mistaken_for_one_with_a_longer_name() {
    let text = "# HELP a b 9\na{port=\"x\"} 1\na{port=\"y\"} 2\na_max 4\nb 8\n";
    let metrics = Metrics(text.into());
    let sums = [("a", ""), ("a", "y"), ("a", "z"), ("b", "")];
    let sums = sums.map(|(name, labels)| metrics.sum(name, labels));
    assert_eq!(sums, [Some(3.0), Some(2.0), None, Some(8.0)]);
    let values = ["a", "a{port=\"x\"}"].map(|sample| metrics.value(sample));
    assert_eq!(values, [None, Some(1.0)]);
}

fn shell(script: &str) -> Program {
    Program::from("sh").arg("-c").arg(script)
}

#[tokio::test]
async fn a_dropped_process_is_gone_even_if_it_was_stopped() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let program = shell("ulimit -n && exec sleep 100").with_file_limit(77);
    let process = Process::start(&mut program.command(), log.path()).unwrap();
    assert!(until(PATIENCE, async || process.output() == "77\n").await);
    process.pause().unwrap();
    let open_file = format!("/proc/{}/fd/1", process.pid());
    assert!(Path::new(&open_file).exists());
    drop(process);
    assert!(!Path::new(&open_file).exists());
}

#[tokio::test]
async fn a_retry_ends_with_the_last_words_of_a_dead_server() {
    let log = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&log, "an earlier start\n").unwrap();
    let mut dies = shell("echo no disk >&2; exit 3").command();
    let mut server = Process::start(&mut dies, log.path()).unwrap();
    let never = async || Err::<(), _>(anyhow::anyhow!("not yet"));
    let error = retry([&mut server], PATIENCE, never).await.unwrap_err();
    assert!(error.to_string().ends_with("no disk\n"), "{error}");
    assert_eq!(server.output(), "no disk\n");
    server.signal(Signal::TERM).unwrap_err();
}
