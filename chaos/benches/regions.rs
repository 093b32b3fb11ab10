//! Prints what a fleet in three regions gets: `cargo bench -p weir-chaos --bench regions -- [processes | loads | faults]`.

use clap::{Parser, Subcommand};
use std::path::Path;
use std::time::Duration;
use weir_chaos::regions::{
    Fault, Figures, Layout, Load, Plan, Region, in_simulation, with_processes,
};

/// A fleet in three regions. Fails if the provider sees more than its cap.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    table: Option<Table>,
    /// Passed by cargo.
    #[arg(long, global = true, hide = true)]
    bench: bool,
}

#[derive(Subcommand)]
enum Table {
    /// Real processes, with one region cut off for a while. The default.
    Processes,
    /// Ten simulated minutes of each load.
    Loads,
    /// Simulated faults, and the last two periods after them.
    Faults {
        /// The first seed.
        first: u64,
        /// How many seeds.
        count: usize,
    },
}

fn main() -> turmoil::Result {
    let table = Arguments::parse().table;
    println!("{}", Figures::HEAD);
    match table.unwrap_or(Table::Processes) {
        Table::Processes => processes(),
        Table::Loads => [Load::Below, Load::Even, Load::Far, Load::Moving]
            .into_iter()
            .try_for_each(load),
        Table::Faults { first, count } => (first..).take(count).try_for_each(faults),
    }
}

fn processes() -> turmoil::Result {
    let [warm, cut, back, end] = [25, 70, 95, 112].map(Duration::from_secs);
    let plan = Plan {
        cap: 1_200,
        per: Duration::from_secs(60),
        alone_for: Duration::from_secs(30),
        faults: vec![(cut..back, Fault::Held(Region::Au))],
        end,
        ..Plan::calm(Layout::Spread, Load::Even)
    };
    let program = Path::new(env!("CARGO_BIN_EXE_weir-under-test"));
    let starts = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(with_processes(program, &plan))?;
    row("connected", starts.figures(&plan, warm..cut))?;
    row("one cut off", starts.figures(&plan, cut..back))?;
    row("back", starts.figures(&plan, back..end))
}

fn load(load: Load) -> turmoil::Result {
    let [per, warm, end] = [60, 120, 720].map(Duration::from_secs);
    let plan = Plan {
        cap: 600,
        per,
        end,
        ..Plan::calm(Layout::Central, load)
    };
    row(
        &format!("{load:?}"),
        in_simulation(&plan)?.starts.figures(&plan, warm..end),
    )
}

fn faults(seed: u64) -> turmoil::Result {
    let plan = Plan::stormy(seed);
    let played = in_simulation(&plan).and_then(|run| {
        let figures = run.starts.figures(&plan, plan.end - 2 * plan.per..plan.end);
        row(&format!("{seed}, {:?}", plan.load), figures)?;
        let prepaid = run.prepayers.figures(Duration::ZERO);
        if prepaid.worst_window > 1.0 {
            return Err(
                format!("the prepayers' provider saw more than its cap: {prepaid:?}").into(),
            );
        }
        if plan.prepays && prepaid.by_library.contains(&0) {
            return Err(format!("a region has prepaid nothing: {prepaid:?}").into());
        }
        Ok(())
    });
    played.inspect_err(|_| eprintln!("{plan:?}"))
}

fn row(name: &str, figures: Figures) -> turmoil::Result {
    println!("| {name} | {figures} |");
    if figures.worst_window > 1.0 {
        return Err("the provider saw more than its cap".into());
    }
    Ok(())
}
