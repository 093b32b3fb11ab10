//! What tenants get under scoped limits: `cargo bench -p weir-benches --bench quotas`.
//!
//! Prints the table that `benches/simulations.md` explains, with means over four seeds. Time is simulated, so it is the
//! same on every machine.

use weir_benches::fleet::Back;
use weir_benches::fleet::quotas::{self, Costs};

const SEEDS: [u64; 4] = [2_001, 2_002, 2_003, 2_004];
const TIMER: Back = Back::Timer { at_least: 0 };

fn main() {
    println!(
        "| load | figure | expected | timers | woken | unequal costs | estimated costs | asks per call |"
    );
    println!("{}|", "|---".repeat(8));
    let dying = quotas::slots("the same, and a fifth of the workers die", 20);
    for case in quotas::cases().into_iter().chain([dying]) {
        let setups = [
            (Costs::Equal, TIMER),
            (Costs::Equal, Back::Woken),
            (Costs::Unequal, TIMER),
            (Costs::Estimated, TIMER),
        ];
        let runs = setups.map(|(costs, back)| case.run(costs, back, &SEEDS));
        for (row, (figure, expected)) in case.expected.iter().enumerate() {
            let cells = runs
                .each_ref()
                .map(|(means, _)| format!("{:.2}", means[row]));
            let (name, asks) = match row {
                0 => (case.name, format!("{:.1} / {:.1}", runs[0].1, runs[1].1)),
                1.. => ("", String::new()),
            };
            println!(
                "| {name} | {figure} | {expected:.2} | {} | {asks} |",
                cells.join(" | ")
            );
        }
    }
}
