//! How a target follows its provider: `cargo bench -p weir-benches --bench providers [-- WORD]`.
//!
//! Prints the table that `benches/simulations.md` explains, with means over three seeds; with a word, only the rows
//! that contain it. Time is simulated, so it is the same on every machine.

use weir_benches::fleet::providers::{Case, cases};

const SEEDS: [u64; 3] = [101, 102, 103];

fn main() -> anyhow::Result<()> {
    let word = std::env::args().skip(1).find(|it| !it.starts_with('-'));
    let is_chosen = |case: &Case| word.as_ref().is_none_or(|it| case.name.contains(it));
    let cases: Vec<_> = cases().into_iter().filter(is_chosen).collect();
    anyhow::ensure!(!cases.is_empty(), "no load has that word in its name");
    println!(
        "| load | bucket | fixed | sliding | expected | failed calls | others failed | unfair |"
    );
    println!("{}|", "|---".repeat(8));
    for row in cases.chunk_by(|one, next| one.name == next.name) {
        let seen: Vec<_> = row.iter().map(|case| case.load.run(&SEEDS)).collect();
        let cell = |failed: f64, used: f64| format!("{failed:.1} / {used:.0}");
        let mut cells: Vec<_> = seen.iter().map(|it| cell(it.failed, it.used)).collect();
        cells.resize(3, String::new());
        let expected: Vec<_> = row.iter().map(|it| cell(it.failed, it.used)).collect();
        let most = |of: fn(&_) -> f64| seen.iter().map(of).fold(0.0, f64::max);
        println!(
            "| {} | {} | {} | {:.0} | {:.1} | {:.1} |",
            row[0].name,
            cells.join(" | "),
            expected.join(", "),
            most(|it| it.failed_calls),
            most(|it| it.outside_failed),
            most(|it| it.unfairness),
        );
    }
    Ok(())
}
