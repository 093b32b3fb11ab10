//! Checks that both scripts decide alike, so that the faster one is not faster for doing less.

use super::{Connection, Script, Valkey, put_policy};
use crate::load::tenant;
use anyhow::ensure;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const OPERATIONS: u32 = 3_000;
/// Short enough for tenants and whole priorities to come and go.
const IDLE_MS: u32 = 400;

/// Gives both the same seeded calls and releases, under limits that bind.
pub(crate) async fn check_scripts(valkey: &Valkey) -> anyhow::Result<()> {
    let literal = answers(valkey, Script::Literal).await?;
    let o1 = answers(valkey, Script::O1).await?;
    for (number, (literal, o1)) in literal.iter().zip(o1).enumerate() {
        // Running sums round differently.
        let agree = (*literal == 0) == (o1 == 0) && literal.abs_diff(o1) <= 1;
        ensure!(
            agree,
            "operation {number}: the literal script answers {literal}, the other {o1}"
        );
    }
    let percent = 100 * literal.iter().filter(|delay_ms| **delay_ms > 0).count() / literal.len();
    ensure!(
        (20..70).contains(&percent),
        "with {percent} % deferred, agreement proves little"
    );
    Ok(())
}

async fn answers(valkey: &Valkey, script: Script) -> anyhow::Result<Vec<u64>> {
    let mut connection = Connection::open(valkey.primary).await?;
    let (target, sha) = (format!("{script:?}"), script.load(&mut connection).await?);
    put_policy(&mut connection, &target, [47, 30_011], IDLE_MS).await?;
    connection
        .call(&["HSET", &target, "weight:tenant-1", "3"])
        .await?;
    let mut random = StdRng::seed_from_u64(1);
    let mut now_ms = 0;
    for _ in 0..OPERATIONS {
        now_ms += random.random_range(0..20);
        // The higher the number, the rarer.
        let mut skewed = |count: u32| {
            random
                .random_range(0..count)
                .min(random.random_range(0..count))
        };
        let (tenant, priority) = (tenant(skewed(8)), 1 + skewed(3).min(skewed(4)));
        let (operation, tokens) = if random.random_ratio(1, 5) {
            ("release", -300..300)
        } else {
            ("admit", 1..2_000)
        };
        let tokens = random.random_range(tokens);
        let command =
            format!("EVALSHA {sha} 1 {target} {operation} {now_ms} {tenant} {priority} {tokens}");
        connection.push(&Vec::from_iter(command.split(' ')));
    }
    let mut answers = Vec::new();
    for _ in 0..OPERATIONS {
        answers.push(connection.value().await?.parse()?);
    }
    Ok(answers)
}
