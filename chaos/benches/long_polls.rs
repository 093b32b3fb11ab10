//! Has thousands of long polls wait on one node, first a leader and then a follower: the memory of each, and how fairly they are
//! served.
//!
//! `cargo bench -p weir-chaos --bench long_polls` measures `target/dist/weir`, or `$WEIR_BIN`, on loopback.
#![allow(
    clippy::print_stdout,
    reason = "a program that prints what it measured"
)]

use clap::Parser;
use weir_chaos::load::long_polls::LongPolls;
use weir_chaos::optimized_program;

#[derive(Parser)]
struct Plan {
    /// Long polls, each on a connection of its own
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(100..=20_000))]
    polls: u16,
    /// Calls that may start each second. All have to within two minutes
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(10..))]
    rate: u64,
    /// cargo passes this to every bench
    #[arg(long, hide = true)]
    bench: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let Plan { polls, rate, .. } = Plan::parse();
    println!(
        "| node | long polls | resident kB for each | served in, s | fairness among tenants | most places out of turn |"
    );
    println!("|---|--:|--:|--:|--:|--:|");
    for (role, at_leader) in [("leader", true), ("follower", false)] {
        let mut waiting = LongPolls::start(optimized_program(), at_leader).await?;
        let kilobytes = waiting.arrive(polls.into()).await? as f64 / 1e3;
        let served = waiting.serve(polls.into(), rate).await?;
        println!(
            "| {role} | {polls} | {kilobytes:.1} | {:.1} | {:.4} | {} |",
            served.took.as_secs_f64(),
            served.fairness,
            served.displaced_max
        );
    }
    Ok(())
}
