//! What callers get who sleep, answer late or die: `cargo bench -p weir-benches --bench callers`.
//!
//! Prints the tables that `benches/simulations.md` explains, with means over four seeds. Time is simulated, so they are
//! the same on every machine.

use weir_admission::{Kind, Rules};
use weir_benches::fleet::loads::{self, Table};
use weir_benches::fleet::{Figures, Load, SECOND};

/// Not those with which the rules were tuned.
const SEEDS: [u64; 4] = [2_001, 2_002, 2_003, 2_004];

/// A heading, the number of decimals, and the figure.
type Column = (&'static str, usize, fn(&Figures) -> f64);

const USED: Column = ("cap used %", 1, |it| 100.0 * it.used);
const BUSY: Column = ("cap used %", 1, |it| {
    100.0 * it.used_while_waiting.unwrap_or(0.0)
});
const THROTTLED: Column = ("429s %", 2, |it| 100.0 * it.throttled);
const LATE: Column = ("late grants %", 0, |it| 100.0 * it.late);
const ASKS: Column = ("asks per call", 1, |it| it.asks);
const SHARES: Column = ("shares off by %", 1, |it| {
    100.0 * it.priority_error.max(it.tenant_error)
});
const WAIT: Column = ("wait p95, s", 2, |it| {
    it.groups[0].wait_p95 as f64 / SECOND as f64
});
const CALLS: Column = ("calls", 0, |it| it.groups[0].calls as f64);

const LOWER: Column = ("lower priority's part %", 1, |it| {
    let [lower, strict] = [0, 1].map(|group| it.groups[group].calls as f64);
    100.0 * lower / (lower + strict)
});

/// Whether clients that can name a reply window do.
type NameWindows = bool;

fn main() {
    let usual = [USED, ASKS, SHARES, WAIT];
    print("callers who sleep", loads::sleepers(), &[true], &usual);
    print(
        "strict priority",
        loads::strict(),
        &[true],
        &[USED, ASKS, LOWER],
    );
    print("workflows", loads::workflows(), &[true], &usual);
    print(
        "after others died",
        loads::survivors(),
        &[true],
        &[CALLS, WAIT],
    );
    print(
        "period, round trip",
        loads::distant(),
        &[false, true],
        &[USED, LATE],
    );
    for (title, kind, input) in [
        ("long answers, output counted", Kind::Sliding, 1_400),
        ("the same under a limit on output alone", Kind::Sliding, 0),
        ("long answers, a bucket", Kind::Bucket, 1_400),
        ("the same under a bucket for output alone", Kind::Bucket, 0),
    ] {
        print(
            title,
            loads::answers(kind, input, 30),
            &[true],
            &[BUSY, THROTTLED],
        );
    }
}

/// Each cell has one figure for each of the `setups`.
fn print(title: &str, table: Table, setups: &[NameWindows], columns: &[Column]) {
    let headings: Vec<_> = columns.iter().map(|(heading, ..)| *heading).collect();
    println!("| {title} | {} | worst window |", headings.join(" | "));
    println!("{}|", "|---".repeat(columns.len() + 2));
    for (name, load) in table {
        let runs: Vec<_> = setups.iter().map(|setup| run(&load, *setup)).collect();
        let cell = |&(_, decimals, figure): &Column| {
            let means = runs
                .iter()
                .map(|runs| runs.iter().map(figure).sum::<f64>() / runs.len() as f64);
            let means: Vec<_> = means.map(|mean| format!("{mean:.decimals$}")).collect();
            means.join(" / ")
        };
        let cells: Vec<_> = columns.iter().map(cell).collect();
        let worst = runs
            .iter()
            .flatten()
            .map(|it| it.worst_window)
            .fold(0.0, f64::max);
        println!("| {name} | {} | {worst:.3} |", cells.join(" | "));
    }
    println!();
}

fn run(load: &Load, name_windows: NameWindows) -> [Figures; SEEDS.len()] {
    let load = load
        .clone()
        .with(|group| group.name_windows &= name_windows);
    SEEDS.map(|seed| load.run(Rules::NEWEST, seed))
}
