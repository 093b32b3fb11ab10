//! The loads of the benchmark `regions`. Unless a name says otherwise, the cap is 600 requests a minute.

use super::{Fault, Group, Load, REGIONS};
use crate::fleet::random::Random;
use crate::fleet::{MS, SECOND};
use weir_admission::Rules;

/// Loads by name.
pub type Table = Vec<(&'static str, Load)>;

const EVEN: [u64; REGIONS] = [33; REGIONS];

fn load(cap: u64, groups: Vec<Group>) -> Load {
    Load {
        rules: Rules::NEWEST,
        caps: [cap, cap * 1_000_000],
        per: 60 * SECOND,
        horizon: 100 * MS,
        blocks: true,
        alone_for: 0,
        groups,
        estimated: false,
        loss: 3,
        commit: 3 * MS,
        drift: 1_000,
        faults: Vec::new(),
        judged: 120 * SECOND..720 * SECOND,
    }
}

/// Workers that always have work.
fn group(region: usize, (priority, tenant): (usize, usize), workers: u64) -> Group {
    Group {
        region,
        priority,
        tenant,
        workers,
        pause: 0,
        shift: None,
        tokens: 500,
    }
}

/// The first priority alone asks for this part of the cap, evenly from all regions.
fn calm(cap: u64, percent: u64) -> Load {
    // Between two calls of a region. A worker calls about every 12 s.
    let gap = 60 * SECOND * REGIONS as u64 / (cap * percent / 100);
    let workers = ((12 * SECOND + gap / 2) / gap).max(1);
    let of = |region| Group {
        pause: workers * gap - 2 * SECOND,
        ..group(region, (0, region), workers)
    };
    load(cap, (0..REGIONS).map(of).collect())
}

/// Two tenants in each lower priority. With `percents` that add up to 100 they could use twelve times the cap.
fn backlog(cap: u64, percents: [u64; REGIONS]) -> impl Iterator<Item = Group> {
    (0..REGIONS).flat_map(move |region| {
        let workers = ((cap / 60).max(1) * 6 * percents[region]).div_ceil(100);
        [(1, 0), (1, 1), (2, 0), (2, 2)].map(|who| group(region, who, workers))
    })
}

fn with(mut load: Load, groups: impl IntoIterator<Item = Group>) -> Load {
    load.groups.extend(groups);
    load
}

/// The first priority asks for a fifth of the cap, and others wait for the rest.
fn busy(cap: u64, percents: [u64; REGIONS]) -> Load {
    with(calm(cap, 20), backlog(cap, percents))
}

/// Loads without faults.
pub fn steady() -> Table {
    let shifts = backlog(600, [100; REGIONS]).map(|group| {
        let begins = group.region as u64 * 30 * SECOND;
        Group {
            shift: Some((begins..begins + 30 * SECOND, 90 * SECOND)),
            ..group
        }
    });
    let bursts = (0..REGIONS).map(|region| Group {
        pause: 3 * SECOND,
        shift: Some((0..2 * SECOND, (17 + 6 * region as u64) * SECOND)),
        ..group(region, (1, 0), 10)
    });
    let far = Group {
        pause: 3 * SECOND,
        ..group(2, (0, 0), 42)
    };
    let brief = Load {
        judged: 120 * SECOND..360 * SECOND,
        ..busy(10_000, EVEN)
    };
    let changed = |change: fn(&mut Load)| {
        let mut load = busy(600, EVEN);
        change(&mut load);
        load
    };
    let mut table = vec![
        ("85 % of the cap", calm(600, 85)),
        ("80 %, all far from home", load(600, vec![far])),
        ("bursts", with(calm(600, 40), bursts)),
        ("above the cap", busy(600, EVEN)),
        ("90 % of it far from home", busy(600, [10, 0, 90])),
        ("moves every 30 s", with(calm(600, 20), shifts)),
        ("commits take 80 ms", changed(|it| it.commit = 80 * MS)),
        ("horizon of 30 ms", changed(|it| it.horizon = 30 * MS)),
        ("cap 10", busy(10, EVEN)),
        ("cap 100", busy(100, EVEN)),
        ("cap 10 000", brief),
    ];
    table.extend(of_tokens());
    table
}

/// Loads under a second cap of 400 000 tokens.
fn of_tokens() -> Table {
    let capped = |load| Load {
        caps: [600, 400_000],
        ..load
    };
    let unlike = [(0, 2_000), (2, 100)].map(|(region, tokens)| Group {
        tokens,
        ..group(region, (1, region), 60)
    });
    let large = Group {
        pause: 60 * SECOND,
        tokens: 396_000,
        ..group(2, (1, 2), 1)
    };
    let mut large = capped(with(busy(600, EVEN), [large]));
    large.judged.end = 1_320 * SECOND;
    let mut estimated = Load {
        caps: [6_000, 400_000],
        estimated: true,
        ..busy(600, EVEN)
    };
    estimated
        .groups
        .iter_mut()
        .for_each(|group| group.tokens = 600);
    vec![
        (
            "tokens here, requests there",
            capped(with(calm(600, 10), unlike)),
        ),
        ("calls of 99 % of the cap", large),
        ("estimated tokens", estimated),
    ]
}

/// Loads with one fault.
pub fn faulty() -> Table {
    let hit = |load, fault, seconds: u64| Load {
        faults: vec![(fault, 300 * SECOND..(300 + seconds) * SECOND)],
        ..load
    };
    vec![
        (
            "cut off for 60 s",
            hit(busy(600, EVEN), Fault::CutOff(2), 60),
        ),
        (
            "the same at 60 % of the cap",
            hit(calm(600, 60), Fault::CutOff(2), 60),
        ),
        ("dead for 30 s", hit(busy(600, EVEN), Fault::Dead(2), 30)),
        (
            "no leader for 60 s",
            hit(busy(600, EVEN), Fault::Election(1), 60),
        ),
        (
            "no leader for 2 s",
            hit(busy(600, EVEN), Fault::Election(1), 2),
        ),
    ]
}

/// A random fleet with exact costs, under up to twelve random faults in six minutes.
pub fn storm(seed: u64) -> Load {
    let mut random = Random(seed);
    let cap = random.pick([60, 300, 600, 1_200]);
    let mut load = calm(cap, random.draw(&(10..=120)));
    if random.pick([true, true, false]) {
        load.groups
            .extend(backlog(cap, EVEN.map(|_| random.draw(&(0..=50)))));
    }
    for group in &mut load.groups {
        let cycle = random.draw(&(5..=65)) * SECOND;
        let shift = (0..cycle / random.draw(&(1..=5)), cycle);
        group.shift = random.pick([true, false, false]).then_some(shift);
    }
    for _ in 0..random.draw(&(1..=12)) {
        let fault = random.pick([
            Fault::CutOff,
            Fault::Deaf,
            Fault::Mute,
            Fault::Dead,
            Fault::Election,
        ]);
        let from = random.draw(&(20 * SECOND..=300 * SECOND));
        let longest = random.pick([5, 15, 150]) * SECOND;
        let during = from..from + random.draw(&(0..=longest));
        load.faults.push((fault(random.pick([0, 1, 2])), during));
    }
    let shorter = random.pick([1, 3]);
    Load {
        caps: load.caps.map(|cap| cap / shorter),
        per: load.per / shorter,
        horizon: random.pick([30, 100, 1_000]) * MS,
        alone_for: random.pick([0, 20, 120]) * SECOND,
        loss: random.pick([3, 20, 100]),
        commit: random.pick([3, 80]) * MS,
        drift: random.pick([-1_000, 1_000]),
        judged: 0..360 * SECOND,
        ..load
    }
}
