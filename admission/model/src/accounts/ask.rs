//! Judges the answers to asks, and follows grants to their ends.

use super::counting::{Start, is_paced};
use super::money::MICRO_USD;
use super::{AccountKey, Auditor, Caller, Grant, Verdict, holds, same};
use crate::{CallName, SECOND};
use weir_admission::{
    Admit, AdmitOutcome, Admitted, Amounts, DimensionName, GrantId, LimitName, ProviderCounts,
    Rejected, ScopedKind, ScopedLimit,
};

impl Auditor {
    pub(super) fn ask(&mut self, ask: &Admit, answer: &AdmitOutcome) -> Verdict {
        let call = (ask.tenant.clone(), ask.admission_id.clone());
        let caller = Caller {
            tenant: ask.tenant.clone(),
            priority: ask.priority.clone(),
            labels: ask.labels.clone(),
        };
        match answer {
            AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict) => return Ok(()),
            AdmitOutcome::Admitted(Admitted {
                grant: Some(id), ..
            }) if self.grants.contains_key(id) => return Ok(()),
            AdmitOutcome::Admitted(_) | AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_) => {}
        }
        if !ask.dry_run {
            self.asks_again(&call, ask.attempt);
        }
        // An ask waits for no more calls than the answer shows, unless a pace holds it.
        let (is_alone, may_be_larger) = (self.waiting.is_empty(), ask.calls > 1);
        let ask = &self.sized(ask, answer)?;
        match answer {
            AdmitOutcome::Admitted(admitted) => self.admitted(ask, &caller, admitted)?,
            AdmitOutcome::Deferred(it) if may_be_larger && !self.is_quota(it.limit.as_ref()) => {}
            AdmitOutcome::Deferred(deferred) if is_alone => {
                self.held(
                    ask,
                    &caller,
                    deferred.limit.as_ref(),
                    Some(deferred.earliest_in),
                )?;
            }
            AdmitOutcome::Rejected(Rejected::QueueMax {
                limit, earliest_in, ..
            }) if is_alone => {
                // The wait is the longest of all limits, whichever of them has no place.
                let accounts = self.accounts(&caller);
                let holding = accounts
                    .iter()
                    .filter(|it| self.fits(ask, &caller, it, self.now) != Some(true));
                let is_only_one = holding.count() == 1 && self.policy.limits.is_empty();
                self.held(
                    ask,
                    &caller,
                    limit.as_ref(),
                    is_only_one.then_some(*earliest_in),
                )?;
            }
            AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_) => {}
        }
        match answer {
            _ if ask.dry_run => {}
            AdmitOutcome::Deferred(_) => _ = self.waiting.insert(call),
            AdmitOutcome::Admitted(_) | AdmitOutcome::Rejected(_) => _ = self.waiting.remove(&call),
        }
        if let AdmitOutcome::Rejected(Rejected::NeverFits {
            limit: name,
            cap,
            cost,
            ..
        }) = answer
            && let Some(limit) = self.policy.scoped_limits.iter().find(|it| it.name == *name)
        {
            let expected = (
                self.largest(limit, &caller),
                self.cost(ask, &limit.dimension),
            );
            same("the cap with the cost", (*cap, *cost), expected)?;
            holds(limit.enforce && cost > cap, || "the call can fit".into())?;
        }
        Ok(())
    }

    /// The ask for the calls that it got, or for one.
    fn sized(&self, ask: &Admit, answer: &AdmitOutcome) -> Result<Admit, String> {
        let mut sized = Admit {
            calls: 0,
            ..ask.clone()
        };
        if let AdmitOutcome::Admitted(Admitted {
            calls,
            extend_every,
            ..
        }) = *answer
        {
            let mut above = self
                .policy
                .priorities
                .iter()
                .take_while(|it| it.name != ask.priority);
            let is_allowed = self.policy.prepaid && extend_every == 0 && !above.any(|it| it.strict);
            same(
                "that it is prepaid",
                calls > 0,
                is_allowed && ask.calls > 1 && !ask.dry_run,
            )?;
            holds(calls <= ask.calls, || {
                "it has more calls than were asked for".into()
            })?;
            sized.calls = calls;
        }
        Ok(sized)
    }

    fn is_quota(&self, name: Option<&LimitName>) -> bool {
        let mut limits = self.policy.scoped_limits.iter();
        limits.any(|it| Some(&it.name) == name && it.kind == ScopedKind::Fixed)
    }

    /// An attempt that asks again has not used its grant. Those of other attempts can only be released from now on.
    fn asks_again(&mut self, call: &CallName, attempt: u64) {
        if let Some(unused) = self.live_grant(call, attempt) {
            self.end(unused, None);
        }
        for grant in self.grants.values_mut().filter(|it| it.call == *call) {
            grant.is_superseded |= grant.attempt != attempt;
        }
    }

    /// Upper bounds are reserved.
    fn cost(&self, ask: &Admit, dimension: &DimensionName) -> u64 {
        let most =
            |dimension: &DimensionName| ask.cost_max.get(dimension).or(ask.cost.get(dimension));
        let one = match self
            .prices_of(&ask.labels)
            .filter(|_| dimension.as_str() == MICRO_USD)
        {
            Some(prices) => prices
                .of(most)
                .div_ceil(1_000_000)
                .max(u64::from(!prices.are_zero())),
            None => most(dimension).unwrap_or(0),
        };
        one * u64::from(ask.calls.max(1))
    }

    /// The most that an account can have free.
    fn largest(&self, limit: &ScopedLimit, caller: &Caller) -> u64 {
        let cap = self.cap(limit, caller);
        match (limit.kind, limit.burst.zip(limit.per)) {
            (ScopedKind::Bucket, Some((burst, per))) => cap * burst / per,
            _ => cap,
        }
    }

    /// Whether a call fits at a time; `None` if the rules may say either.
    fn fits(
        &self,
        ask: &Admit,
        caller: &Caller,
        (limit, account): &(ScopedLimit, AccountKey),
        at: u64,
    ) -> Option<bool> {
        let (cost, used) = (self.cost(ask, &limit.dimension), self.used(account, at));
        let fits =
            |used: u64| cost == 0 || used.saturating_add(cost) <= self.largest(limit, caller);
        // A shallow bucket may hold a fraction more than its whole units.
        let fraction = u64::from(limit.burst.is_some() && *used.start() > 0);
        let (may, must) = (
            fits(used.start() - fraction),
            fits(*used.end()) && !is_paced(limit),
        );
        (may == must).then_some(may)
    }

    /// Judges that the limit of this name holds a call, for that long.
    fn held(
        &self,
        ask: &Admit,
        caller: &Caller,
        name: Option<&LimitName>,
        wait: Option<u64>,
    ) -> Verdict {
        if self
            .policy
            .scoped_limits
            .iter()
            .all(|limit| Some(&limit.name) != name)
        {
            return Ok(());
        }
        let accounts = self.accounts(caller);
        let holder = accounts
            .iter()
            .find(|(limit, _)| Some(&limit.name) == name && limit.enforce);
        let holder = holder.ok_or("the limit does not apply")?;
        let fits = |after| self.fits(ask, caller, holder, self.now + after);
        holds(fits(0) != Some(true), || "the call fits".into())?;
        let (limit, account) = holder;
        let mut starts = self.starts.iter().filter(|start| start.account == *account);
        let is_foreseeable = match limit.kind {
            ScopedKind::Sliding | ScopedKind::Bucket => true,
            ScopedKind::Fixed => {
                let may_refund = |id| {
                    let grant: &Grant = &self.grants[&id];
                    grant.is_bounded && grant.expires.is_some()
                };
                self.resets[account.0].end(limit).is_some()
                    && starts.all(|it| {
                        it.windows.start() == it.windows.end() && !it.grant.is_some_and(may_refund)
                    })
            }
            ScopedKind::Slots => false,
        };
        // The wait of a paced limit may be the longer one, though another keeps the call from being granted longer.
        let is_paced = accounts.iter().any(|(limit, _)| is_paced(limit));
        let Some(wait) =
            wait.filter(|_| is_foreseeable && !is_paced && self.now >= self.held_until)
        else {
            return Ok(());
        };
        holds(fits(wait) != Some(false), || {
            "the call does not fit after its wait".into()
        })?;
        holds(fits(wait - 1) != Some(true), || {
            "the call fits earlier".into()
        })
    }

    fn admitted(&mut self, ask: &Admit, caller: &Caller, admitted: &Admitted) -> Verdict {
        let (at, accounts) = (self.now + admitted.start_in, self.accounts(caller));
        for counting in &accounts {
            let (limit, _) = counting;
            let charged = admitted.charged.get(&limit.dimension).unwrap_or(0);
            same("the charge", charged, self.cost(ask, &limit.dimension))?;
            let fits = self.fits(
                ask,
                caller,
                counting,
                if is_paced(limit) { at } else { self.now },
            );
            let is_named = admitted.would_hold.as_ref() == Some(&limit.name);
            let is_excused =
                !limit.enforce && (admitted.would_hold.is_some() || ask.dry_run || is_paced(limit));
            holds(fits != Some(false) || is_excused, || {
                format!("the call exceeds {}", limit.name)
            })?;
            holds(!is_named || (!limit.enforce && fits != Some(true)), || {
                format!("{} would not hold it", limit.name)
            })?;
        }
        let Some(id) = admitted.grant else {
            return Ok(());
        };
        let with_slots = accounts
            .iter()
            .filter(|(limit, _)| self.cost(ask, &limit.dimension) > 0);
        let ttl = with_slots.filter_map(|(limit, _)| limit.ttl).min();
        same(
            "the time between heartbeats",
            admitted.extend_every,
            ttl.unwrap_or(0) / 3,
        )?;
        self.held_until = self.held_until.max(at);
        self.count(caller, Some(id), at, &admitted.charged);
        let periods = self.policy.limits.iter().map(|limit| limit.per);
        let grant = Grant {
            call: (ask.tenant.clone(), ask.admission_id.clone()),
            attempt: ask.attempt,
            is_superseded: false,
            caller: caller.clone(),
            charged: admitted.charged.clone(),
            is_bounded: ask.calls > 0 || !ask.cost_max.is_empty(),
            calls: ask.calls,
            steps: None,
            prices: self.prices_of(&ask.labels),
            price: None,
            expires: Some(self.now + periods.fold(600 * SECOND, u64::max)),
            ttl,
            lapses: ttl.map(|ttl| at + ttl),
        };
        self.grants.insert(id, grant);
        Ok(())
    }

    /// Counts a start in all its accounts.
    pub(super) fn count(
        &mut self,
        caller: &Caller,
        grant: Option<GrantId>,
        at: u64,
        units: &Amounts,
    ) {
        for (limit, account) in self.accounts(caller) {
            let (resets, units) = (
                &self.resets[account.0],
                units.get(&limit.dimension).unwrap_or(0),
            );
            let is_over = match limit.kind {
                ScopedKind::Fixed => resets.past.last().is_some_and(|last| at < *last),
                ScopedKind::Sliding | ScopedKind::Bucket => at + limit.per.unwrap() <= self.now,
                ScopedKind::Slots => false,
            };
            // A reported call drains a bucket from now on.
            let is_late = limit.kind == ScopedKind::Bucket && !is_paced(&limit);
            let window = resets.past.len();
            let start = Start {
                grant,
                at: if is_late { at.max(self.now) } else { at },
                beyond: None,
                charged: units,
                reported: units,
                is_reset: false,
                units,
                peak: units,
                cap: self.cap(&limit, caller),
                windows: window..=window + usize::from(resets.due().is_some_and(|due| at >= due)),
                account,
            };
            self.starts
                .extend((!is_over && (grant.is_some() || units > 0)).then_some(start));
        }
    }

    /// Ends a grant whose call has `used` these units, or counts for nothing. What it leaves out stays as charged.
    pub(super) fn end(&mut self, id: GrantId, used: Option<&Amounts>) {
        let grant = self.grants.get_mut(&id).unwrap();
        (grant.expires, grant.lapses) = (None, None);
        self.correct(id, |dimension, reserves, charged| {
            let least = charged * u64::from(reserves);
            used.map_or(0, |used| used.get(dimension).unwrap_or(charged).max(least))
        });
    }

    /// Lets a grant count for the `units` that follow from a limit's dimension, whether it counts reservations, and the
    /// charge.
    pub(super) fn correct(
        &mut self,
        id: GrantId,
        units: impl Fn(&DimensionName, bool, u64) -> u64,
    ) {
        let caller = self.grants[&id].caller.clone();
        for place in 0..self.starts.len() {
            let start = self.starts[place].clone();
            let limit = &self.policy.scoped_limits[start.account.0];
            if start.grant != Some(id) {
                continue;
            }
            let units = units(
                &limit.dimension,
                limit.provider_counts == ProviderCounts::Reservation,
                start.charged,
            );
            self.starts[place].reported = units;
            let (more, mut less) = (
                units.saturating_sub(start.reported),
                start.reported.saturating_sub(units),
            );
            let is_its =
                |it: &&mut Start| it.account == start.account && it.grant.or(it.beyond) == Some(id);
            for part in self.starts.iter_mut().rev().filter(is_its) {
                let back = less.min(part.units) * u64::from(!start.is_reset);
                (part.units, less) = (part.units - back, less - back);
            }
            let is_late = limit.kind == ScopedKind::Bucket && !is_paced(limit);
            let beyond = Start {
                grant: None,
                beyond: Some(id),
                at: if is_late { self.now } else { start.at },
                charged: more,
                units: more,
                peak: more,
                cap: self.cap(limit, &caller),
                ..start
            };
            self.starts.extend((more > 0).then_some(beyond));
        }
    }
}
