//! What fleets get from routing: `cargo bench -p weir-benches --bench routing`.
//!
//! Prints the tables that `benches/simulations.md` explains, with means over three seeds. Time is simulated, so they are the
//! same on every machine. It fails if a figure of routed calls is outside its bounds.

use std::ops::RangeInclusive;
use std::process::ExitCode;
use weir_admission::Micros;
use weir_benches::fleet::routing::cases::{self, MODEST};
use weir_benches::fleet::routing::{Load, Seen, Setting};
use weir_benches::fleet::{MS, SECOND};

const SEEDS: [u64; 3] = [1, 2, 3];
/// Numbers of conversations: well below the capacity, near it, and twice it.
const CONVERSATIONS: [u64; 3] = [45, 65, 140];
const AFFINITY_WAITS: [Micros; 5] = [0, MS, 2 * SECOND, 5 * SECOND, 10 * SECOND];

/// From this `affinity_wait` on, conversations keep their caches under any load.
const AFFINITY_WAIT_ENOUGH: Micros = 5 * SECOND;
/// By how many percentage points a figure may be worse than that of an ideal model with exact costs and punctual callers.
const POINTS: f64 = 3.0;

/// The figures that were outside their bounds.
#[derive(Default)]
struct Misses(Vec<String>);

impl Misses {
    fn judge(&mut self, row: &str, what: &str, figure: f64, bounds: RangeInclusive<f64>) {
        if !bounds.contains(&figure) {
            let miss = format!("{row}: {what} is {figure:.3}, outside {bounds:.1?}");
            self.0.push(miss);
        }
    }

    /// Judges the worst window, unless costs are estimated, since calls may then use more than they were charged.
    fn judge_caps(&mut self, row: &str, setting: Setting, all: &[Runs]) {
        if !setting.estimates {
            self.judge(row, "the worst window", worst_window(all), 0.0..=1.0);
        }
    }
}

/// One load under each seed.
struct Runs([Seen; SEEDS.len()]);

impl Runs {
    fn of(load: &Load) -> Runs {
        Runs(SEEDS.map(|seed| load.run(seed)))
    }

    fn mean(&self, figure: impl Fn(&Seen) -> f64) -> f64 {
        self.0.iter().map(figure).sum::<f64>() / SEEDS.len() as f64
    }
}

fn worst_window(all: &[Runs]) -> f64 {
    let runs = all.iter().flat_map(|it| &it.0);
    runs.map(Seen::worst_window).fold(0.0, f64::max)
}

fn main() -> ExitCode {
    let mut misses = Misses::default();
    println!(
        "| calls | use at 130 % | modest failed | failed at 90 % | error of weights 1:2:3 | p95 wait of a pinned, modest tenant \
         | shares of two confined tenants | worst window |\n{}|",
        "|---".repeat(8)
    );
    for (name, setting) in cases::settings() {
        print_choice(name, setting, &mut misses);
    }
    let [few, near, many] = CONVERSATIONS;
    println!(
        "\n| calls | affinity_wait | {few} conversations | {near} | {many} | worst window |\n{}|",
        "|---".repeat(6)
    );
    // One tenant has no use for priorities, and callers that draw have no affinity.
    let settings = cases::settings().into_iter();
    for (name, setting) in settings.filter(|(_, it)| !it.draws && (it.sleeps || !it.has_priorities))
    {
        for affinity_wait in AFFINITY_WAITS {
            print_conversations(name, setting, affinity_wait, &mut misses);
        }
    }
    for miss in &misses.0 {
        eprintln!("{miss}");
    }
    ExitCode::from(u8::from(!misses.0.is_empty()))
}

fn print_choice(name: &str, setting: Setting, misses: &mut Misses) {
    let loads = [
        cases::demand(setting, 130),
        cases::demand(setting, 90),
        cases::weights(setting),
        cases::pinned(setting),
        cases::confined(setting),
    ];
    let all = loads.map(|load| Runs::of(&load));
    let [over, under, weights, pinned, confined] = &all;
    let used = over.mean(Seen::used);
    let modest = over.mean(|it| it.failed(Some(MODEST)));
    let failed = under.mean(|it| it.failed(None));
    let error = weights.mean(Seen::weight_error);
    let wait = pinned.mean(|it| it.wait_p95_s(MODEST));
    let [long, short] = [0, 1].map(|tenant| confined.mean(|it| it.share(tenant)));
    println!(
        "| {name} | {used:.1} % | {modest:.1} % | {failed:.1} % | {error:.1} % | {wait:.1} s | {long:.1} %, {short:.1} % | {:.3} |",
        worst_window(&all),
    );
    misses.judge_caps(name, setting, &all);
    if setting.draws {
        return;
    }
    let split = 100.0 * long / (long + short);
    for (what, figure, bounds) in [
        ("the use at 130 %", used, 93.7 - POINTS..=f64::INFINITY),
        ("the modest tenant's failed part", modest, 0.0..=POINTS),
        ("the failed part at 90 %", failed, 0.0..=POINTS),
        ("the error of weights", error, 0.0..=0.3 + POINTS),
        ("the pinned tenant's p95 wait", wait, 0.0..=2.0),
        ("the confined split", split, 50.0 - POINTS..=50.0 + POINTS),
    ] {
        misses.judge(name, what, figure, bounds);
    }
}

fn print_conversations(name: &str, setting: Setting, affinity_wait: Micros, misses: &mut Misses) {
    let all = CONVERSATIONS.map(|it| Runs::of(&cases::conversations(setting, it, affinity_wait)));
    let cells = all.each_ref().map(|runs| {
        format!(
            "{:.1} % cached, {:.1} % used, p95 {:.1} s",
            runs.mean(Seen::cached),
            runs.mean(Seen::used),
            runs.mean(|it| it.wait_p95_s(0)),
        )
    });
    println!(
        "| {name} | {} ms | {} | {:.3} |",
        affinity_wait / MS,
        cells.join(" | "),
        worst_window(&all)
    );
    let row = format!("{name}, {} ms", affinity_wait / MS);
    misses.judge_caps(&row, setting, &all);
    if affinity_wait >= AFFINITY_WAIT_ENOUGH {
        for (count, runs) in CONVERSATIONS.iter().zip(&all) {
            let what = format!("the cached part of {count} conversations");
            misses.judge(&row, &what, runs.mean(Seen::cached), 80.0..=100.0);
        }
    }
}
