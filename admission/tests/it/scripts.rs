//! Runs the golden scripts: timed operations and their exact answers. The file name is the claim.
//!
//! `at 1.5` sets cluster time to 1.5 s; all times are in seconds. `UPDATE_GOLDENFILES=1` rewrites the
//! answers: review the diff.

mod accounts;
mod bills;
mod prepaid;
mod providers;
mod sleepers;
mod tenants;
mod upstreams;

use goldenscript::{Argument, Command};
use std::error::Error;
use weir_admission::limits::AGE_SLICES;
use weir_admission::{
    AdminOperation, AdminOutcome, Admit, AdmitOutcome, Amounts, AskName, Asker, Blocks, BranchId,
    CallOutcome, Deferred, DeletePolicy, DimensionName, EnforcedBy, Estimate, Extend,
    ExtendOutcome, GrantId, InitialUse, Kind, LedgerRow, Limit, LimitName, Operation, Outcome,
    Policy, Principal, Priority, PriorityName, ProviderCounts, PutPolicy, Rejected, Release, Renew,
    RenewOutcome, Report, Stamp, State, SystemOutcome, TargetName, TenantName, WorkerOperation,
    WorkerOutcome,
};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts");

type Failure = Box<dyn Error>;

#[test]
fn scripts() {
    let mut names: Vec<_> = std::fs::read_dir(SCRIPTS)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    names.sort();
    assert!(!names.is_empty());
    for name in names {
        goldenscript::run(&mut Script::default(), &name).unwrap();
    }
}

#[test]
fn states_of_format_4_are_unchanged() {
    assert_states_unchanged(weir_admission::Rules::V4);
}

#[test]
fn states_of_format_5_are_unchanged() {
    assert_states_unchanged(weir_admission::Rules::V5);
}

#[test]
fn states_of_format_6_are_unchanged() {
    assert_states_unchanged(weir_admission::Rules::V6);
}

fn assert_states_unchanged(rules: weir_admission::Rules) {
    let folder = std::fs::read_dir(format!("{}/v{rules}", crate::frozen::FIXTURES)).unwrap();
    let paths = folder.map(|entry| entry.unwrap().path());
    let (mut states, scripts): (Vec<_>, Vec<_>) = paths.partition(|it| it.extension().is_some());
    for path in scripts {
        let mut script = Script {
            state: State::with_rules(rules),
            ..Script::default()
        };
        goldenscript::run(&mut script, &path).unwrap();
        states.retain(|it| !script.frozen.iter().any(|file| it.ends_with(file)));
    }
    assert!(states.is_empty(), "no script freezes {states:?}");
}

/// Runs operations on a target `api/x`.
#[derive(Default)]
struct Script {
    state: State,
    index: u64,
    now: u64,
    /// The `retry_in` of the last deferral.
    retry_in: u64,
    /// The keys of the next policy that have commands of their own.
    draft: Policy,
    /// The ledger as it was last shown.
    rows: Vec<LedgerRow>,
    /// The files that `freeze` has read.
    frozen: Vec<String>,
    /// The notices that `notices` has shown.
    notices: Vec<weir_admission::NoticeKey>,
    /// The homes that `homes` has last counted.
    homes: Vec<String>,
}

impl goldenscript::Runner for Script {
    fn run(&mut self, command: &Command) -> Result<String, Failure> {
        let args = &command.args;
        let answer = match command.name.as_str() {
            "at" => {
                self.now = seconds(&args[0].value)?;
                return Ok(String::new());
            }
            "put" => {
                let put = put(args, std::mem::take(&mut self.draft))?;
                self.apply(put)
            }
            "delete" => {
                let expected_version = None;
                self.apply(Operation::from(DeletePolicy {
                    target: target(),
                    expected_version,
                    drop_credit: has_word(args, "drop_credit"),
                }))
            }
            "admit" => self.apply(admit(args)?),
            "release" => self.apply(release(args)?),
            // `freeze NAME`: the state is that of a file, from which the script goes on
            "freeze" => {
                let name = format!("v{}/{}", self.state.rules(), args[0].value);
                self.state = crate::frozen::thawed(&self.state, &name);
                self.frozen.push(format!("{name}.bin"));
                return Ok(String::new());
            }
            "counts" => self.counts(),
            "extend" => self.apply(Operation::from(Extend {
                target: target(),
                principal: principal(args)?,
                grant: grant(&args[0].value)?,
                sent_late: duration(args, "late")?,
            })),
            "cancel" => self.apply(Operation::Worker(WorkerOperation::Cancel(ask_name(args)?))),
            "unwake" => self.apply(Operation::Worker(WorkerOperation::Unwake(ask_name(args)?))),
            // `elected until=SECONDS`: a leader whose term began after that time looks for tickets that it has inherited
            "elected" => {
                let until = Stamp::from_micros(duration(args, "until")?.ok_or("needs until")?);
                match self.state.next_unwake(until, None) {
                    Some(unwake) => self.apply(unwake.into()),
                    None => "nothing to propose".into(),
                }
            }
            "report" => self.apply(report(args)?),
            "resume" => self.apply(Operation::Admin(AdminOperation::Resume(target()))),
            "renew" => self.apply(self.renew(args)?),
            "show" => self.show(),
            "near" => self.near(),
            "told" => format!("told to return in {}", span(self.retry_in)),
            "versions" => self.versions(),
            _ => self.run_for_upstreams(command)?,
        };
        self.state.check()?;
        let again = State::decode(&self.state.encode())?;
        if again.encode() != self.state.encode() {
            return Err("the state does not read back".into());
        }
        Ok(answer)
    }
}

impl Script {
    fn apply(&mut self, operation: Operation) -> String {
        self.index += 1;
        let stamp = Stamp::from_micros(self.now);
        let outcomes = self.state.apply(self.index, stamp, &[operation]);
        if let [Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred)))] =
            &outcomes[..]
        {
            self.retry_in = deferred.retry_in;
        }
        outcomes.iter().map(describe).collect()
    }

    /// `renew NUMBER req=1 node=1 start=1 answered=… holds=… used=…`, with an optional second word `alone`. The dimensions
    /// are those of a call; it has units of `req`, and has used as much of each limit. Each `aged=UNITS/SLICE` tells
    /// the age of a part of that.
    fn renew(&self, args: &[Argument]) -> Result<Operation, Failure> {
        let usual = crate::make::renew(number(args, "node", 1)?, args[0].value.parse()?);
        let view = self.state.view(&target(), self.state.now());
        let (policy_version, limits) = view.map_or((0, 0), |it| (it.version, it.limits.len()));
        let mut by_age = None;
        for arg in args.iter().filter(|arg| arg.key.as_deref() == Some("aged")) {
            let (units, slice) = arg.value.split_once('/').ok_or("units/slice")?;
            by_age.get_or_insert([0; AGE_SLICES])[slice.parse::<usize>()?] = units.parse()?;
        }
        Ok(Operation::from(Renew {
            branch: BranchId {
                start: number(args, "start", 1)?,
                ..usual.branch
            },
            answered: number(args, "answered", usual.answered)?,
            policy_version,
            call: amounts(args, "")?,
            holds: crate::make::amounts(&[("req", number(args, "holds", 0)?)]),
            used: vec![number(args, "used", 0)?; limits],
            used_by_age: by_age.map(|it| vec![it; limits]).unwrap_or_default(),
            alone: args.iter().any(|arg| arg.value == "alone"),
            ..usual
        }))
    }

    /// Numbers of the tickets whose earliest start is near.
    fn near(&self) -> String {
        let near = self
            .state
            .near(&target(), Stamp::from_micros(self.now), usize::MAX);
        let near: Vec<String> = near.iter().map(ToString::to_string).collect();
        format!("near: {}", near.join(" "))
    }

    /// Applies an empty entry, which brings the state up to date.
    fn wait(&mut self) {
        let stamp = Stamp::from_micros(self.now);
        self.state.apply(self.index, stamp, &[]);
    }

    fn versions(&mut self) -> String {
        self.wait();
        let Some(versions) = self.state.versions(&target(), self.state.now()) else {
            return "no policy".into();
        };
        let lines = versions.iter().map(|version| {
            let limit = &version.policy.limits[0];
            let (number, by, age) = (version.version, &version.put_by, span(version.age));
            format!("{number} by {by} {age} ago: {} {}", limit.name, limit.cap)
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    fn show(&mut self) -> String {
        self.wait();
        let Some(view) = self.state.view(&target(), self.state.now()) else {
            return "no policy".into();
        };
        let mut text = format!("version {}", view.version);
        for limit in view.limits {
            text += &format!(", {} {}/{}", limit.name, limit.used, limit.cap);
            if limit.lent > 0 {
                text += &format!(" and {} lent", limit.lent);
            }
        }
        text + &format!(", {} waiting, {} granted", view.waiting, view.grants)
    }
}

fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
            let grant = admitted
                .grant
                .map_or("nothing".into(), |id| id.index.to_string());
            let mut text = format!("admitted as {grant}, start in {}", span(admitted.start_in));
            for (what, us) in [
                ("window", admitted.reply_window),
                ("confirm after", admitted.confirm_after),
                ("heartbeat every", admitted.extend_every),
            ] {
                if us > 0 {
                    text += &format!(", {what} {}", span(us));
                }
            }
            text += &(prepaid::describe(admitted) + &upstreams::describe(admitted));
            text.extend(
                admitted
                    .would_hold
                    .iter()
                    .map(|limit| format!(", {limit} would hold it")),
            );
            text
        }
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
            describe_deferred(deferred)
        }
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(rejected))) => {
            describe_rejected(rejected)
        }
        Outcome::Worker(WorkerOutcome::Release(release)) => {
            let price = release
                .price
                .map(|it| format!(", {} micro-USD", accounts::money(it.into())));
            let cause = release.estimated.map(|it| format!(" ({})", it.as_str()));
            let (price, cause) = (price.unwrap_or_default(), cause.unwrap_or_default());
            format!("{:?}{price}{cause}", release.outcome)
        }
        Outcome::Worker(WorkerOutcome::Cancel(cancel)) => format!("{cancel:?}"),
        Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Extended { expires_in })) => {
            format!("extended, ends in {}", span(*expires_in))
        }
        Outcome::Worker(WorkerOutcome::Extend(extend)) => format!("{extend:?}"),
        Outcome::Worker(WorkerOutcome::Report(report)) => format!("{report:?}"),
        Outcome::Admin(AdminOutcome::Policy(policy)) => format!("{policy:?}"),
        Outcome::System(SystemOutcome::Renew(RenewOutcome::Lent(lent))) => {
            let size = lent
                .size
                .iter()
                .map(|(name, units)| format!(" {units} {name}"));
            let kept = lent.kept.iter().map(|units| format!(", {units} kept"));
            let start = if lent.size.is_empty() {
                "no block"
            } else {
                "block of"
            };
            start.to_owned() + &size.chain(kept).collect::<String>()
        }
        Outcome::System(SystemOutcome::Renew(renew)) => format!("{renew:?}"),
        Outcome::Worker(WorkerOutcome::Unwoken) => "unwoken".into(),
        Outcome::System(SystemOutcome::Seeded) => "seeded".into(),
        Outcome::Admin(AdminOutcome::Resumed { held_for }) => {
            format!("resumed {} early", span(*held_for))
        }
        Outcome::System(SystemOutcome::Upgraded) => "upgraded".into(),
        Outcome::System(SystemOutcome::Noted) => "noted".into(),
        Outcome::Admin(AdminOutcome::Tenant(tenant)) => tenants::describe(tenant),
        Outcome::Admin(AdminOutcome::Taken(taken)) => format!("{taken:?}"),
        Outcome::Refused(refusal) => format!("refused: {refusal:?}"),
    }
}

fn describe_rejected(rejected: &Rejected) -> String {
    match rejected {
        Rejected::NeverFits {
            limit, cap, cost, ..
        } => format!("rejected: never fits, {limit} holds {cap}, cost {cost}"),
        Rejected::ModelsFull { .. } => "rejected: ModelsFull".into(),
        Rejected::QueueMax {
            limit,
            earliest_in,
            own_limit,
        } => {
            let room_in = own_limit.as_ref().and_then(|it| it.room_in);
            let surely = room_in
                .filter(|it| it > earliest_in)
                .map(|it| format!(", without a refund in {}", span(it)));
            let reservation = own_limit.as_ref().and_then(|it| it.reservation);
            let reserving = reservation.map(|units| format!(", reserving {units}"));
            let surely = surely.unwrap_or_default() + &reserving.unwrap_or_default();
            let limit = limit.as_ref().map_or("the target", LimitName::as_str);
            format!(
                "rejected by queue_max of {limit}, earliest in {}{surely}",
                span(*earliest_in)
            )
        }
        Rejected::Deadline {
            earliest_in,
            own_limit,
            of_provider,
        } => {
            let name = own_limit
                .as_ref()
                .map(|(name, _)| name)
                .or(of_provider.as_ref());
            let by = name.map(|name| format!(" by {name}"));
            let (by, earliest_in) = (by.unwrap_or_default(), span(*earliest_in));
            format!("rejected for its deadline{by}, earliest in {earliest_in}")
        }
        _ => format!("rejected: {rejected:?}"),
    }
}

fn describe_deferred(deferred: &Deferred) -> String {
    let limit = deferred
        .limit
        .as_ref()
        .map_or("a hold".into(), ToString::to_string);
    let back = match deferred.retry_in.checked_sub(deferred.earliest_in) {
        None | Some(0) => String::new(),
        Some(_) => format!(", back in {}", span(deferred.retry_in)),
    };
    format!(
        "deferred by {limit}, earliest in {}, {} before it{back}",
        span(deferred.earliest_in),
        deferred.place
    )
}

/// Milliseconds, rounded up, so that answers do not depend on the width of log buckets.
fn span(us: u64) -> String {
    format!("{} ms", us.div_ceil(1_000))
}

fn seconds(text: &str) -> Result<u64, Failure> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let micros = format!("{fraction:0<6}").parse::<u64>()?;
    Ok(whole.parse::<u64>()? * 1_000_000 + micros)
}

fn target() -> TargetName {
    TargetName::new("api/x").unwrap()
}

fn find<'a>(args: &'a [Argument], key: &str) -> Option<&'a str> {
    args.iter()
        .find(|arg| arg.key.as_deref() == Some(key))
        .map(|arg| arg.value.as_str())
}

fn has_word(args: &[Argument], word: &str) -> bool {
    args.iter().any(|it| it.key.is_none() && it.value == word)
}

fn duration(args: &[Argument], key: &str) -> Result<Option<u64>, Failure> {
    find(args, key).map(seconds).transpose()
}

fn number<T: std::str::FromStr>(args: &[Argument], key: &str, default: T) -> Result<T, Failure>
where
    T::Err: Error + 'static,
{
    find(args, key).map_or(Ok(default), |text| Ok(text.parse()?))
}

fn principal(args: &[Argument]) -> Result<Principal, Failure> {
    Ok(Principal::new(find(args, "by").unwrap_or("anonymous"))?)
}

/// Arguments that are not dimensions.
const WORDS: &[&str] = &[
    "forged",
    "hold_max",
    "within",
    "late",
    "window",
    "spread",
    "tenant",
    "priority",
    "attempt",
    "ask",
    "deadline",
    "by",
    "outcome",
    "after",
    "age",
    "burst",
    "expect",
    "blocks",
    "alone",
    "node",
    "start",
    "answered",
    "holds",
    "used",
    "aged",
    "horizon",
    "estimate",
    "model",
    "user",
    "generates",
    "gateway_key",
    "provider",
    "from",
    "named",
    "took",
    "read",
    "cached",
    "prepay",
    "step",
    "started",
    "ended",
    "throttled",
    "failed",
    "running",
    "refused",
    "provider_counts",
    "sums",
    "prepaid",
    "priced",
    "because",
    "arrived",
    "billed",
    "own",
    "to",
    "avoid",
    "affinity",
    "spill",
    "models",
    "only",
];

/// All other named arguments are dimensions, with the prefix `max_` for upper bounds, and `least_` for a report's lower ones.
fn dimensions(args: &[Argument]) -> impl Iterator<Item = (&str, &str)> {
    let pairs = args
        .iter()
        .filter_map(|arg| Some((arg.key.as_deref()?, arg.value.as_str())));
    pairs.filter(|(key, _)| !WORDS.contains(key))
}

fn amounts(args: &[Argument], prefix: &str) -> Result<Amounts, Failure> {
    let mut list = Vec::new();
    for (key, units) in dimensions(args) {
        let own = ["max_", "least_"]
            .into_iter()
            .find(|it| key.starts_with(it));
        if own.unwrap_or("") == prefix {
            list.push((
                DimensionName::new(key.trim_start_matches(prefix))?,
                units.parse()?,
            ));
        }
    }
    Ok(Amounts::new(list)?)
}

fn grant(text: &str) -> Result<GrantId, Failure> {
    Ok(GrantId {
        index: text.parse()?,
        offset: 0,
    })
}

/// `put req=10/60 tokens=500/60/bucket priority=p1/5 burst=60`. We enforce these limits ourselves, so there
/// is no margin, and times in the scripts are round. With `window=0.012` a provider enforces them, with that reply
/// window and an optional `spread`. Beside `/bucket`, a limit may have `/full` and `/reservation`.
fn put(args: &[Argument], draft: Policy) -> Result<Operation, Failure> {
    let window = duration(args, "window")?;
    let mut policy = Policy {
        reply_window: window.or(Some(0)),
        send_spread: duration(args, "spread")?.or(Some(0)),
        hold_max: duration(args, "hold_max")?,
        blocks: match find(args, "blocks") {
            Some("off") => Blocks::Off,
            _ => Blocks::On,
        },
        alone_for: duration(args, "alone")?.unwrap_or(0),
        horizon: duration(args, "horizon")?.unwrap_or(draft.horizon),
        estimate: match find(args, "estimate") {
            Some("reserve") => Estimate::Reserve,
            _ => Estimate::Learned,
        },
        prepaid: number(args, "prepaid", true)?,
        ..draft
    };
    let burst = duration(args, "burst")?;
    for (name, value) in dimensions(args) {
        let mut parts = value.split('/');
        let cap = parts.next().ok_or("cap")?.parse()?;
        let per = seconds(parts.next().ok_or("seconds")?)?;
        let is = |word| parts.clone().any(|part| part == word);
        policy.limits.push(Limit {
            name: LimitName::new(name)?,
            dimension: DimensionName::new(name)?,
            cap,
            per,
            kind: if is("bucket") {
                Kind::Bucket
            } else {
                Kind::Sliding
            },
            enforced_by: window.map_or(EnforcedBy::Us, |_| EnforcedBy::Provider),
            burst,
            initial_use: if is("full") {
                InitialUse::Full
            } else {
                InitialUse::Empty
            },
            provider_counts: if is("reservation") {
                ProviderCounts::Reservation
            } else {
                ProviderCounts::Use
            },
            estimate: None,
            reserve_max: None,
        });
    }
    for arg in args
        .iter()
        .filter(|arg| arg.key.as_deref() == Some("priority"))
    {
        policy.priorities.push(priority(&arg.value)?);
    }
    if policy.priorities.is_empty() {
        policy
            .priorities
            .push(Priority::new(PriorityName::new("p1")?, 1));
    }
    Ok(Operation::from(PutPolicy {
        target: target(),
        principal: principal(args)?,
        policy,
        expected_version: find(args, "expect").map(str::parse).transpose()?,
        drop_credit: has_word(args, "drop_credit"),
    }))
}

/// `NAME/WEIGHT`, `NAME/strict` or `NAME/strict/STARVATION_LIMIT`
fn priority(text: &str) -> Result<Priority, Failure> {
    let mut parts = text.split('/');
    let name = PriorityName::new(parts.next().ok_or("name")?)?;
    Ok(match parts.next().ok_or("name/weight")? {
        "strict" => Priority {
            strict: true,
            starvation_limit: parts.next().map(str::parse).transpose()?,
            ..Priority::new(name, 1)
        },
        weight => Priority::new(name, weight.parse()?),
    })
}

/// `admit ID req=1 max_req=2 tenant=t priority=p1 attempt=1 ask=1 deadline=… within=… prepay=… by=…`, with an optional second
/// word `dry` or `wake`, the words `heartbeats` and `confined`, and for a routed call the arguments in `upstreams.rs`.
fn admit(args: &[Argument]) -> Result<Operation, Failure> {
    let plain: Vec<_> = args.iter().filter(|arg| arg.key.is_none()).collect();
    Ok(Operation::from(Admit {
        target: target(),
        tenant: TenantName::new(find(args, "tenant").unwrap_or("t"))?,
        principal: principal(args)?,
        priority: PriorityName::new(find(args, "priority").unwrap_or("p1"))?,
        admission_id: plain[0].value.as_bytes().into(),
        attempt: number(args, "attempt", 1)?,
        ask: number(args, "ask", 1)?,
        cost: amounts(args, "")?,
        cost_max: amounts(args, "max_")?,
        labels_digest: 0,
        labels: accounts::labels(args)?,
        deadline: duration(args, "deadline")?,
        dry_run: plain.get(1).is_some_and(|arg| arg.value == "dry"),
        wake: plain.get(1).is_some_and(|arg| arg.value == "wake"),
        answer_within: duration(args, "within")?.unwrap_or(0),
        calls: number(args, "prepay", 0)?,
        routing: upstreams::routing(args)?,
        asker: Asker {
            sends_heartbeats: has_word(args, "heartbeats"),
            is_confined: has_word(args, "confined"),
        },
    }))
}

/// `release GRANT req=1 outcome=ok|failed|throttled|not_sent after=… late=…`, and for a step the arguments in `prepaid.rs`
fn release(args: &[Argument]) -> Result<Operation, Failure> {
    let plain: Vec<_> = args.iter().filter(|arg| arg.key.is_none()).collect();
    Ok(Operation::from(Release {
        target: target(),
        principal: principal(args)?,
        grant: grant(&plain[0].value)?,
        actual: amounts(args, "")?,
        outcome: outcome(args)?,
        sent_late: duration(args, "late")?,
        response: None,
        prepaid: prepaid::step(args)?,
        billing: bills::billing(args)?,
    }))
}

fn outcome(args: &[Argument]) -> Result<CallOutcome, Failure> {
    Ok(match find(args, "outcome").unwrap_or("ok") {
        "ok" => CallOutcome::Ok,
        "failed" => CallOutcome::Failed,
        "not_sent" => CallOutcome::NotSent,
        "throttled" => CallOutcome::Throttled {
            retry_after: seconds(find(args, "after").unwrap_or("0"))?,
        },
        other => return Err(format!("no outcome {other}").into()),
    })
}

fn ask_name(args: &[Argument]) -> Result<Box<AskName>, Failure> {
    Ok(Box::new(AskName {
        target: target(),
        tenant: TenantName::new(find(args, "tenant").unwrap_or("t"))?,
        principal: principal(args)?,
        admission_id: args[0].value.as_bytes().into(),
        attempt: number(args, "attempt", 1)?,
        ask: number(args, "ask", 1)?,
    }))
}

fn report(args: &[Argument]) -> Result<Operation, Failure> {
    let plain: Vec<_> = args.iter().filter(|arg| arg.key.is_none()).collect();
    Ok(Operation::from(Report {
        target: target(),
        tenant: TenantName::new(find(args, "tenant").unwrap_or("t"))?,
        principal: principal(args)?,
        priority: PriorityName::new(find(args, "priority").unwrap_or("p1"))?,
        admission_id: plain[0].value.as_bytes().into(),
        attempt: number(args, "attempt", 1)?,
        actual: amounts(args, "")?,
        age: seconds(find(args, "age").unwrap_or("0"))?,
        labels: accounts::labels(args)?,
        outcome: outcome(args)?,
        cost: amounts(args, "least_")?,
        cost_max: amounts(args, "max_")?,
        billing: bills::billing(args)?,
    }))
}
