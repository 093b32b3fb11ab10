//! What a fleet in three regions gets from blocks: `cargo bench -p weir-benches --bench regions [-- FIRST..END]`.
//!
//! Prints the tables that `benches/simulations.md` explains, with means over three seeds. With a range of seeds it runs
//! random mixes of faults instead, and fails if a window holds more than its cap. Time is simulated.

use anyhow::{Context, ensure};
use peak_alloc::PeakAlloc;
use weir_benches::fleet::regions::loads::{self, Table};
use weir_benches::fleet::regions::{Figures, Load};
use weir_benches::fleet::{MS, SECOND};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

const SEEDS: [u64; 3] = [1_000, 1_001, 1_002];
const ALONE_FOR: u64 = 120 * SECOND;

/// A heading, the number of decimals, and the figure.
type Column = (&'static str, usize, fn(&Figures) -> f64);

const USED: Column = ("cap used %", 1, |it| 100.0 * it.used);
const STEADY: [Column; 6] = [
    USED,
    ("fairness", 3, |it| it.fairness),
    ("P1 wait p95, ms", 0, |it| (it.first_wait_p95 / MS) as f64),
    ("P1 local %", 0, |it| 100.0 * it.first_local),
    ("all local %", 0, |it| 100.0 * it.local),
    ("messages per call", 1, |it| it.messages),
];
const FAULTY: [Column; 4] = [
    USED,
    ("starts meanwhile %", 0, |it| 100.0 * it.during_fault),
    ("others' pause, s", 1, |it| seconds(it.pause)),
    ("pause afterwards, s", 1, |it| seconds(it.pause_after)),
];

fn seconds(time: Option<u64>) -> f64 {
    time.map_or(f64::NAN, |time| time as f64 / SECOND as f64)
}

fn main() -> anyhow::Result<()> {
    if let Some(seeds) = std::env::args().skip(1).find(|arg| arg != "--bench") {
        let (first, end) = seeds
            .split_once("..")
            .context("expected seeds such as 0..100")?;
        return storms(first.parse()?..end.parse()?);
    }
    table(
        "load: all ask the leader / blocks",
        loads::steady(),
        &STEADY,
        |load, blocks| Load { blocks, ..load },
    );
    table(
        "fault: without / with `alone_for`",
        loads::faulty(),
        &FAULTY,
        |load, alone| Load {
            alone_for: if alone { ALONE_FOR } else { 0 },
            ..load
        },
    );
    memory()
}

/// Runs each load without and with something.
fn table(title: &str, loads: Table, columns: &[Column], set: fn(Load, bool) -> Load) {
    let headings = Vec::from_iter(columns.iter().map(|column| column.0)).join(" | ");
    println!("| {title} | {headings} | worst window |");
    println!("|{}", "---|".repeat(columns.len() + 2));
    for (name, load) in loads {
        let runs = [false, true].map(|on| SEEDS.map(|seed| set(load.clone(), on).run(seed)));
        print!("| {name} |");
        for &(_, decimals, figure) in columns {
            let [without, with] =
                runs.map(|it| it.iter().map(figure).sum::<f64>() / it.len() as f64);
            if with.is_nan() {
                print!(" |");
            } else {
                print!(" {without:.decimals$} / {with:.decimals$} |");
            }
        }
        let windows = runs.iter().flatten().map(|it| it.worst_window);
        println!(" {:.3} |", windows.fold(0.0, f64::max));
    }
    println!();
}

fn memory() -> anyhow::Result<()> {
    let load = loads::steady()
        .into_iter()
        .map(|(_, load)| load)
        .max_by_key(|it| it.caps[0]);
    let mut load = load.context("no load")?;
    for (what, alone_for, owed) in [
        ("at rest", 0, 0),
        ("owing 500 calls", 0, 500),
        ("with alone_for", ALONE_FOR, 0),
    ] {
        load.alone_for = alone_for;
        let before = ALLOCATOR.current_usage();
        let _branch = std::hint::black_box(Box::new(load.branch_owing(owed)));
        println!(
            "a branch {what}: {} bytes",
            ALLOCATOR.current_usage() - before
        );
    }
    Ok(())
}

fn storms(seeds: std::ops::Range<u64>) -> anyhow::Result<()> {
    ensure!(!seeds.is_empty(), "{seeds:?} has no seed");
    let mut full = 0;
    for seed in seeds.clone() {
        let worst = loads::storm(seed).run(seed).worst_window;
        ensure!(
            worst <= 1.0,
            "seed {seed}: a window holds {worst:.4} of the cap"
        );
        full += u64::from(worst == 1.0);
    }
    println!("seeds {seeds:?}: no window above the cap; {full} runs reached it");
    Ok(())
}
