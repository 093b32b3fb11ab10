//! The commands of scripts that concern scoped limits, tenants' terms, the wall clock and the ledger.
//!
//! `limit`, `tier`, `price` and `queue_max` print nothing. They are part of the next `put`.

use super::{Failure, Script, admit, dimensions, duration, find, has_word, seconds, span, target};
use goldenscript::{Argument, Command};
use weir_admission::limits::TICK_EVERY;
use weir_admission::{
    AdmitOutcome, Calendar, CalendarUnit, DimensionName, EnforcedBy, Estimate, InitialUse,
    LabelName, LabelValue, Labels, LedgerRow, LimitName, Operation, Outcome, ScopedKind,
    ScopedLimit, Stamp, SystemOperation, TakeLedger, TenantName, TierName, UpdateTenant, WhenFull,
    WorkerOperation, WorkerOutcome, ZoneName,
};

impl Script {
    pub(super) fn run_for_accounts(&mut self, command: &Command) -> Result<String, Failure> {
        let args = &command.args;
        match command.name.as_str() {
            "limit" => self.draft.scoped_limits.push(limit(args)?),
            // `tier NAME TENANT…`
            "tier" => {
                let tenants = args[1..].iter().map(|arg| TenantName::new(&arg.value));
                self.draft.tiers.insert(
                    TierName::new(&args[0].value)?,
                    tenants.collect::<Result<_, _>>()?,
                );
            }
            // `price MODEL input=1.25`, in USD per million units
            "price" => {
                let by_value = self
                    .draft
                    .prices
                    .entry(LabelName::new("model")?)
                    .or_default();
                let prices = by_value
                    .entry(LabelValue::new(&args[0].value)?)
                    .or_default();
                for (dimension, price) in dimensions(args) {
                    prices.insert(DimensionName::new(dimension)?, seconds(price)?);
                }
            }
            // `queue_max NUMBER [drop_oldest|shed_lowest]`
            "queue_max" => {
                self.draft.queue_max = Some(args[0].value.parse()?);
                self.draft.when_full = match args.get(1).map(|arg| arg.value.as_str()) {
                    None => WhenFull::Refuse,
                    Some("drop_oldest") => WhenFull::DropOldest,
                    Some("shed_lowest") => WhenFull::ShedLowest,
                    Some(other) => return Err(format!("no choice {other}").into()),
                };
            }
            // `tick_until TIME`: like `at`, but without a gap in the log
            "tick_until" => {
                let until = seconds(&args[0].value)?;
                while self.now < until {
                    self.now = until.min(self.now + TICK_EVERY);
                    let tick = Operation::System(SystemOperation::Tick);
                    self.state
                        .apply(self.index, Stamp::from_micros(self.now), &[tick]);
                }
            }
            // `assume_spent PERIOD`
            "assume_spent" => self.state.assume_spent(seconds(&args[0].value)?),
            "calls" => return self.calls(args),
            "calendar" => return self.calendar(args),
            "wants_calendar" => return Ok(self.state.calendar_periods().is_some().to_string()),
            "tenant" => return Ok(self.apply(update(args)?)),
            "quota" => return self.quota(args),
            "accounts" => return Ok(self.accounts()),
            "ledger" => return Ok(self.ledger()),
            // `take NUMBER`: the rows that `ledger` has shown last
            "take" => {
                let (number, rows) = (args[0].value.parse()?, self.rows.clone());
                return Ok(self.apply(Operation::from(TakeLedger {
                    target: target(),
                    number,
                    rows,
                })));
            }
            _ => return self.run_for_bills(command),
        }
        Ok(String::new())
    }

    /// Of two empty entries, one sweeps the target.
    fn sweep(&mut self) {
        self.wait();
        self.wait();
    }

    /// `calls NUMBER req=1 …`: that many new calls ask at once, with the arguments of `admit`.
    fn calls(&mut self, args: &[Argument]) -> Result<String, Failure> {
        self.index += 1;
        let mut batch = vec![admit(args)?; args[0].value.parse()?];
        for (offset, ask) in batch.iter_mut().enumerate() {
            if let Operation::Worker(WorkerOperation::Admit(ask)) = ask {
                ask.admission_id = format!("{}.{offset}", self.index).into_bytes().into();
            }
        }
        let outcomes = self
            .state
            .apply(self.index, Stamp::from_micros(self.now), &batch);
        let words = outcomes.iter().map(|outcome| match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_))) => "admitted".into(),
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(_))) => "deferred".into(),
            other => super::describe(other),
        });
        let words: Vec<String> = words.collect();
        let runs = words
            .chunk_by(String::eq)
            .map(|run| format!("{} {}", run.len(), run[0]));
        Ok(runs.collect::<Vec<_>>().join("; "))
    }

    /// `calendar WALL ends=A/B/C`, with the ends of all periods, and the word `first` after downtime. A period with a later
    /// first day ends a second later for each day.
    fn calendar(&mut self, args: &[Argument]) -> Result<String, Failure> {
        let mut calendar = Calendar {
            wall: seconds(&args[0].value)?,
            ends_downtime: has_word(args, "first"),
            ..Calendar::default()
        };
        if let Some(ends) = find(args, "ends") {
            let ends: Vec<u64> = ends.split('/').map(seconds).collect::<Result<_, _>>()?;
            let ends: [u64; 3] = ends.try_into().map_err(|_| "three ends")?;
            let periods = self.state.calendar_periods().into_iter().flatten();
            calendar.ends = periods
                .map(|period| {
                    let later = u64::from(period.starts.unwrap_or(1) - 1) * 1_000_000;
                    (period, ends.map(|end| end + later))
                })
                .collect();
        }
        Ok(self.apply(Operation::from(calendar)))
    }

    /// `quota TENANT user=… model=…`
    fn quota(&mut self, args: &[Argument]) -> Result<String, Failure> {
        self.sweep();
        let tenant = TenantName::new(&args[0].value)?;
        let quota = self
            .state
            .quota(&target(), &tenant, None, &labels(args)?, self.state.now());
        let limits = quota.ok_or("no policy")?.limits.into_iter().map(|limit| {
            let resets = limit.resets_in.filter(|_| limit.kind == ScopedKind::Fixed);
            let resets = resets.map(|time| format!(", resets in {}", span(time)));
            format!(
                "{} {}/{}{}",
                limit.name,
                limit.used,
                limit.cap,
                resets.unwrap_or_default()
            )
        });
        Ok(limits.collect::<Vec<_>>().join("; "))
    }

    fn accounts(&mut self) -> String {
        self.sweep();
        let Some(view) = self.state.view(&target(), self.state.now()) else {
            return "no policy".into();
        };
        let accounts = view.accounts;
        let mut text = format!(
            "{} accounts, {} blocked, {} in the queue",
            accounts.accounts, accounts.blocked, view.waiting
        );
        for limit in accounts.limits.iter().filter(|limit| limit.would_hold > 0) {
            text += &format!(", {} would hold {:?}", limit.name, limit.would_hold_tenants);
        }
        text
    }

    fn ledger(&mut self) -> String {
        self.sweep();
        let Some(page) = self.state.ledger(&target(), 0, usize::MAX) else {
            return "no target".into();
        };
        self.rows = page.rows;
        self.rows
            .sort_by_key(|row| (row.tenant.clone(), row.value.clone(), row.label.clone()));
        let rows = self.rows.iter().map(
            |LedgerRow {
                 tenant,
                 value,
                 calls,
                 settled,
                 estimated,
                 refund,
                 label,
             }| {
                let tenant = tenant.as_ref().map_or("-", TenantName::as_str);
                let value = value.as_ref().map_or("-", LabelValue::as_str);
                let refund = (*refund > 0).then(|| format!(", {} to refund", money(*refund)));
                let refund = refund.unwrap_or_default();
                let label = label
                    .as_ref()
                    .map(|it| format!(" {it}"))
                    .unwrap_or_default();
                format!(
                    "{tenant} {value}{label}: {calls} calls, {} settled, {} estimated{refund}",
                    money(*settled),
                    money(*estimated)
                )
            },
        );
        format!("[{}]", rows.collect::<Vec<_>>().join("; "))
    }
}

/// In micro-USD.
pub(super) fn money(pico_usd: u128) -> String {
    let text = format!("{}.{:06}", pico_usd / 1_000_000, pico_usd % 1_000_000);
    text.trim_end_matches('0').trim_end_matches('.').into()
}

/// The labels are `model` and `user`.
pub(super) fn labels(args: &[Argument]) -> Result<Labels, Failure> {
    let mut list = Vec::new();
    for name in ["model", "user", "provider", "generates", "gateway_key"] {
        if let Some(value) = find(args, name) {
            list.push((LabelName::new(name)?, LabelValue::new(value)?));
        }
    }
    Ok(Labels::new(list).ok_or("labels")?)
}

/// The values of all arguments with this key, each split at its first slash.
pub(super) fn pairs<'a>(
    args: &'a [Argument],
    key: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let named = args
        .iter()
        .filter(move |arg| arg.key.as_deref() == Some(key));
    named.filter_map(|arg| arg.value.split_once('/'))
}

/// `limit NAME req=CAP/PERIOD/KIND each=LABEL only=LABEL/VALUE/… cap=WHOSE/CAP tier_cap=TIER/CAP queue_max=… burst=…
/// zone=… reserve_max=… inherits=… starts=… notify_at=A/B notify_below=…`, with the optional words `provider`, `unenforced`,
/// `full`, `reserve`, `learned`, `billing_day`, `begins_empty` and `overdraft`. The period is in seconds, a unit of the calendar,
/// or a TTL.
fn limit(args: &[Argument]) -> Result<ScopedLimit, Failure> {
    let parts: Vec<_> = args[1].value.split('/').collect();
    let [cap, period, kind] = parts[..] else {
        return Err("cap/period/kind".into());
    };
    let dimension = DimensionName::new(args[1].key.as_deref().ok_or("dimension")?)?;
    let is = |word| has_word(args, word);
    let mut limit = ScopedLimit {
        kind: match kind {
            "sliding" => ScopedKind::Sliding,
            "bucket" => ScopedKind::Bucket,
            "fixed" => ScopedKind::Fixed,
            "slots" => ScopedKind::Slots,
            other => return Err(format!("no kind {other}").into()),
        },
        each: find(args, "each").map(LabelName::new).transpose()?,
        zone: find(args, "zone").map(ZoneName::new).transpose()?,
        queue_max: find(args, "queue_max").map(str::parse).transpose()?,
        burst: duration(args, "burst")?,
        enforce: !is("unenforced"),
        estimate: [
            ("reserve", Estimate::Reserve),
            ("learned", Estimate::Learned),
        ]
        .into_iter()
        .find_map(|(word, it)| is(word).then_some(it)),
        reserve_max: find(args, "reserve_max").map(str::parse).transpose()?,
        inherits: find(args, "inherits").map(LimitName::new).transpose()?,
        begins_empty: is("begins_empty"),
        overdraft: is("overdraft"),
        follows_billing_day: is("billing_day"),
        starts: find(args, "starts").map(str::parse).transpose()?,
        notify_below: find(args, "notify_below").map(str::parse).transpose()?,
        notify_at: (find(args, "notify_at").iter())
            .flat_map(|it| it.split('/'))
            .map(str::parse)
            .collect::<Result<_, _>>()?,
        enforced_by: if is("provider") {
            EnforcedBy::Provider
        } else {
            EnforcedBy::Us
        },
        initial_use: if is("full") {
            InitialUse::Full
        } else {
            InitialUse::Empty
        },
        ..ScopedLimit::new(LimitName::new(&args[0].value)?, dimension, cap.parse()?)
    };
    let unit = CalendarUnit::WORDS.iter().find(|(word, _)| *word == period);
    let unit = unit.and_then(|(_, number)| CalendarUnit::from_number(*number));
    match (period, limit.kind) {
        _ if unit.is_some() => limit.calendar = unit,
        (ttl, ScopedKind::Slots) => limit.ttl = Some(seconds(ttl)?),
        (per, _) => limit.per = Some(seconds(per)?),
    }
    for (label, values) in pairs(args, "only") {
        let values = values.split('/').map(LabelValue::new);
        limit
            .only
            .insert(LabelName::new(label)?, values.collect::<Result<_, _>>()?);
    }
    for (whose, cap) in pairs(args, "cap") {
        limit.caps.insert(LabelValue::new(whose)?, cap.parse()?);
    }
    for (tier, cap) in pairs(args, "tier_cap") {
        limit.tier_caps.insert(TierName::new(tier)?, cap.parse()?);
    }
    Ok(limit)
}

/// `tenant NAME tier=TIER|none cap=LIMIT/CAP|none for=VALUE day=NUMBER|none reset=LIMIT|all user=…`
fn update(args: &[Argument]) -> Result<Operation, Failure> {
    let unless = |word, text| Some(text).filter(|text: &&str| *text != word);
    let mut update = UpdateTenant {
        tier: find(args, "tier")
            .map(|tier| unless("none", tier).map(TierName::new).transpose())
            .transpose()?,
        billing_day: (find(args, "day").map(|day| unless("none", day).map(str::parse).transpose()))
            .transpose()?,
        reset_all: find(args, "reset") == Some("all"),
        labels: labels(args)?,
        ..UpdateTenant::new(target(), TenantName::new(&args[0].value)?)
    };
    if let Some(limit) = find(args, "reset").and_then(|limit| unless("all", limit)) {
        update.reset.insert(LimitName::new(limit)?);
    }
    for (limit, cap) in pairs(args, "cap") {
        let (limit, cap) = (
            LimitName::new(limit)?,
            unless("none", cap).map(str::parse).transpose()?,
        );
        match find(args, "for") {
            Some(value) => update
                .value_caps
                .insert((limit, LabelValue::new(value)?), cap),
            None => update.caps.insert(limit, cap),
        };
    }
    Ok(Operation::from(update))
}
