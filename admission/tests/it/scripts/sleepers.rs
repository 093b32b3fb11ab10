//! A tenant's account gets room while its callers sleep on their timers, and another tenant goes on as before.

use super::{Failure, Script, admit, release};
use goldenscript::{Command, Runner};
use std::collections::BTreeMap;

const SECOND: u64 = 1_000_000;
const SLEEPERS: u64 = 12;
const WORKERS: u64 = 4;
const CALL: u64 = SECOND / 4;
/// A caller that can be woken is modelled as one that asks at least this often.
const WAKE_WITHIN: u64 = SECOND / 40;
/// The other tenant calls from the first time to the second, and the sleepers are due after a minute.
const BEGIN: u64 = 3 * SECOND;
const END: u64 = 11 * SECOND;

/// The period and the kind of the sleepers' account.
const OWN: [&str; 2] = ["never/fixed", "86400/sliding"];
/// The end of the policy, with what the tenants share, and the arguments that an ask needs under it.
const SHARED: [(&str, &str); 5] = [
    ("limit run requests=2/30/slots\nput drop_credit", ""),
    ("put requests=8/1 drop_credit", ""),
    (
        "limit pace requests=8/1/bucket only=model/m\nput drop_credit",
        "model=m",
    ),
    (
        "follow any\nupstream a requests=500\nupstream b requests=500\nput drop_credit",
        "to=a/b",
    ),
    (
        "follow any\nlimit run requests=2/30/slots\nupstream a requests=6000\nupstream b requests=6000\nput drop_credit",
        "to=a/b",
    ),
];

/// What gives the sleepers' account room.
#[derive(Clone, Copy, Debug)]
enum Relief {
    Refund,
    TopUp,
    RaisedCap,
    RemovedLimit,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    own: &'static str,
    shared: (&'static str, &'static str),
    /// Whether the callers of the other tenant can be woken.
    wakes: bool,
}

enum Step {
    Ask { call: u64, ask: u32 },
    Release(String),
}

/// Leaves out the checks of the whole state after each ask and release, which would take nearly all of the time.
struct Unchecked<'a>(&'a mut Script);

impl Runner for Unchecked<'_> {
    fn run(&mut self, command: &Command) -> Result<String, Failure> {
        match command.name.as_str() {
            "admit" => Ok(self.0.apply(admit(&command.args)?)),
            "release" => Ok(self.0.apply(release(&command.args)?)),
            _ => self.0.run(command),
        }
    }
}

fn run(script: &mut Script, commands: &str) -> String {
    let text =
        goldenscript::generate(&mut Unchecked(script), &format!("{commands}\n---\n")).unwrap();
    text.split_once("---\n").unwrap().1.to_owned()
}

fn grant_in(answer: &str) -> Option<String> {
    let (grant, _) = answer.strip_prefix("admitted as ")?.split_once(',')?;
    Some(grant.to_owned())
}

impl Case {
    /// Only the sleepers' calls have a cost in the dimension `tok`.
    fn put(self, script: &mut Script, cap: Option<u64>) {
        let own = match cap {
            Some(cap) => format!("limit own tok={cap}/{} each=tenant", self.own),
            None => "limit any tok=1000000/1/fixed".to_owned(),
        };
        let answer = run(script, &format!("{own}\n{}", self.shared.0));
        assert!(answer.contains("changed: true"), "{self:?}: {answer}");
    }

    fn admit(self, script: &mut Script, call: &str) -> String {
        run(
            script,
            &format!("admit {call} requests=1 {}", self.shared.1),
        )
    }

    /// How many calls the other tenant makes while so many `sleepers` are away.
    fn served_after(self, relief: Relief, sleepers: u64) -> usize {
        let script = &mut Script::default();
        self.put(script, Some(SLEEPERS));
        let answer = self.admit(script, &format!("first tok={SLEEPERS}"));
        let first = grant_in(&answer).unwrap_or_else(|| panic!("{self:?}: {answer}"));
        // Room is kept only for a caller that has returned once.
        for ask in 1..=2 {
            script.now += SECOND;
            for sleeper in 0..sleepers {
                let answer = self.admit(script, &format!("s{sleeper} tok=1 ask={ask}"));
                assert!(answer.starts_with("deferred by own"), "{self:?}: {answer}");
                assert!(script.now + script.retry_in > END, "{self:?}");
            }
        }
        let outcome = match relief {
            Relief::Refund => "not_sent",
            Relief::TopUp | Relief::RaisedCap | Relief::RemovedLimit => "ok",
        };
        run(script, &format!("release {first} outcome={outcome}"));
        match relief {
            // Sleepers must not get one account further with each change.
            Relief::RaisedCap => (2..6).for_each(|it| self.put(script, Some(it * SLEEPERS))),
            Relief::RemovedLimit => self.put(script, None),
            Relief::TopUp => assert_eq!(run(script, "adjust t pay add=own/100").trim(), "applied"),
            Relief::Refund => {}
        }
        self.serve_other_tenant(script)
    }

    fn serve_other_tenant(self, script: &mut Script) -> usize {
        let first = (0..WORKERS).map(|it| ((BEGIN, it), Step::Ask { call: 0, ask: 1 }));
        let (mut due, mut served) = (BTreeMap::from_iter(first), 0);
        let (wake, sleep_max) = if self.wakes {
            ("wake", WAKE_WITHIN)
        } else {
            ("", END)
        };
        while let Some(((now, worker), step)) = due.pop_first().filter(|((at, _), _)| *at < END) {
            script.now = now;
            let (after, next) = match step {
                Step::Release(grant) => {
                    run(script, &format!("release {grant}"));
                    served += 1;
                    (0, Step::Ask { call: now, ask: 1 })
                }
                Step::Ask { call, ask } => {
                    let name = format!("w{worker}-{call} {wake} tenant=u tok=0 ask={ask}");
                    match grant_in(&self.admit(script, &name)) {
                        Some(grant) => (CALL, Step::Release(grant)),
                        None => (
                            script.retry_in.min(sleep_max),
                            Step::Ask { call, ask: ask + 1 },
                        ),
                    }
                }
            };
            due.insert((now + after + 1_000, worker), next);
        }
        script.state.check().unwrap();
        served
    }
}

#[test]
fn room_in_the_account_of_sleepers_takes_nothing_from_another_tenant() {
    let mut slowed = Vec::new();
    for (own, shared) in OWN.iter().flat_map(|own| SHARED.map(|it| (own, it))) {
        for wakes in [false, true] {
            let case = Case { own, shared, wakes };
            let more = if own.ends_with("fixed") {
                Relief::TopUp
            } else {
                Relief::Refund
            };
            for relief in [more, Relief::RaisedCap, Relief::RemovedLimit] {
                let [control, served] = [0, SLEEPERS].map(|it| case.served_after(relief, it));
                assert!(control >= 50, "{case:?}: {control} calls show too little");
                if served * 100 < control * 95 {
                    slowed.push(format!("{served} of {control} calls: {relief:?}, {case:?}"));
                }
            }
        }
    }
    assert!(slowed.is_empty(), "{}", slowed.join("\n"));
}
