//! Judges the answers to asks.

use super::counting::is_paced;
use super::{AccountKey, Auditor, Caller, Grant, Verdict, holds, same};
use crate::{CallName, SECOND};
use std::ops::RangeInclusive;
use weir_admission::{Admit, AdmitOutcome, Admitted, LimitName, Rejected, ScopedKind, ScopedLimit};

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
            self.note_ask(&caller);
        }
        // An ask waits for no more calls than the answer shows, unless a pace holds it.
        let (is_alone, may_be_larger) = (self.waiting.is_empty(), ask.calls > 1);
        let ask = &self.sized(ask, &caller, answer)?;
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
        self.never_fits(ask, &caller, answer)
    }

    /// Judges the answer if it says that the call can never fit into a scoped limit.
    fn never_fits(&self, ask: &Admit, caller: &Caller, answer: &AdmitOutcome) -> Verdict {
        if let AdmitOutcome::Rejected(Rejected::NeverFits {
            limit: name,
            cap,
            cost,
            ..
        }) = answer
            && let Some(place) = (self.policy.scoped_limits.iter()).position(|it| it.name == *name)
        {
            let limit = &self.policy.scoped_limits[place];
            let account = caller.account(place, limit);
            let raised = |added: i64| self.largest(limit, caller) + added.max(0).unsigned_abs();
            // The rules may let a call wait for an addition that has ended, until the account next changes.
            let largest = Some(raised(self.last_added(&account)))
                .filter(|it| it == cap)
                .unwrap_or_else(|| raised(self.added(caller, &account, self.now)));
            let costs = self.cost(ask, caller, &limit.dimension);
            // A cap of 0 stops every call that may have a cost.
            let expected = (
                largest,
                if largest == 0 {
                    // A suspension in credit stops free calls too.
                    (*costs.end())
                        .max((limit.is_credit() && self.is_suspended(limit, caller)).into())
                } else {
                    *costs.start()
                },
            );
            same("the cap with the cost", (*cap, *cost), expected)?;
            holds(limit.enforce && cost > cap, || "the call can fit".into())?;
        }
        Ok(())
    }

    /// The ask for the calls that it got, or for one.
    fn sized(&self, ask: &Admit, caller: &Caller, answer: &AdmitOutcome) -> Result<Admit, String> {
        let mut sized = Admit {
            calls: 0,
            ..ask.clone()
        };
        if let AdmitOutcome::Admitted(Admitted { calls, .. }) = *answer {
            let mut above = self
                .policy
                .priorities
                .iter()
                .take_while(|it| it.name != ask.priority);
            // The model that a response names may have better prices than `*`.
            let is_unpriced = self
                .prices_of(&ask.labels)
                .is_some_and(|it| it.is_default && it.value.is_some())
                && self.policy.prices.values().any(|it| it.len() > 1);
            // A call that may take a slot is not prepaid, even if its estimate takes none.
            let ranges = self.ranges(caller, &ask.cost, &ask.cost_max);
            let may_take_slot = self.accounts(caller).iter().any(|(limit, _)| {
                limit.kind == ScopedKind::Slots
                    && (ranges.get(&limit.dimension).upper > 0
                        || *self.cost(ask, caller, &limit.dimension).end() > 0)
            });
            let is_allowed =
                self.policy.prepaid && !may_take_slot && !above.any(|it| it.strict) && !is_unpriced;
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

    /// An attempt that asks again has not used its grant. Those of other attempts can only be released or cancelled from now on.
    fn asks_again(&mut self, call: &CallName, attempt: u64) {
        if let Some(unused) = self.live_grant(call, attempt) {
            self.refund(unused);
        }
        for grant in self.grants.values_mut().filter(|it| it.call == *call) {
            grant.is_superseded |= grant.attempt != attempt;
        }
    }

    /// The most that an account can have free, without additions.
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
        counting: &(ScopedLimit, AccountKey),
        at: u64,
    ) -> Option<bool> {
        self.has_room(
            &self.cost(ask, caller, &counting.0.dimension),
            caller,
            counting,
            at,
        )
    }

    fn has_room(
        &self,
        cost: &RangeInclusive<u64>,
        caller: &Caller,
        (limit, account): &(ScopedLimit, AccountKey),
        at: u64,
    ) -> Option<bool> {
        let used = self.used(account, at);
        let added = self.added(caller, account, at);
        let cap = self.largest(limit, caller).saturating_add_signed(added);
        let fits = |used: u64, cost: u64| cost == 0 || used.saturating_add(cost) <= cap;
        // A shallow bucket may hold a fraction more than its whole units.
        let fraction = u64::from(limit.burst.is_some() && *used.start() > 0);
        let (may, must) = (
            fits(used.start() - fraction, *cost.start()),
            fits(*used.end(), *cost.end()) && !is_paced(limit),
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
            let cost = self.cost(ask, caller, &limit.dimension);
            holds(cost.contains(&charged), || {
                format!("the charge is {charged}, not {cost:?}")
            })?;
            // A paced limit counts a running cost in place of a charge that is a guess.
            let fits = self.has_room(
                &if is_paced(limit) {
                    cost
                } else {
                    charged..=charged
                },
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
            .filter(|(limit, _)| admitted.charged.get(&limit.dimension).unwrap_or(0) > 0);
        let ttl = with_slots.filter_map(|(limit, _)| limit.ttl).min();
        same(
            "the time between heartbeats",
            admitted.extend_every,
            ttl.unwrap_or(0) / 3,
        )?;
        self.held_until = self.held_until.max(at);
        let grant = self.granted(ask, caller, admitted, ttl);
        // The margins of limits make a grant live a little longer.
        let is_told = grant.expires <= Some(self.now + admitted.expires_in);
        same(
            "that it tells when it is booked",
            is_told,
            grant.prices.is_some(),
        )?;
        self.grants.insert(id, grant.clone());
        self.count(id, false, |it| grant.charged.get(it.dimension).unwrap_or(0));
        // The running cost that a paced limit counts may be less than the charge.
        self.correct(id, |it| {
            (it.is_paced && grant.guessed.contains(it.dimension)).then_some(0)
        });
        Ok(())
    }

    fn granted(
        &self,
        ask: &Admit,
        caller: &Caller,
        admitted: &Admitted,
        ttl: Option<u64>,
    ) -> Grant {
        let (start, has_forecast) = (self.now + admitted.start_in, self.has_forecasts());
        let periods = self.policy.limits.iter().map(|limit| limit.per);
        let ranges = self.ranges(caller, &ask.cost, &ask.cost_max);
        let mut guessed = self.policy.dimensions();
        guessed.retain(|it| {
            let cost = self.cost(ask, caller, it);
            cost.start() < cost.end()
        });
        let open = ranges.0.iter().filter(|(_, it)| it.lower < it.upper);
        let teaches = open.map(|(name, _)| name.clone());
        Grant {
            call: (ask.tenant.clone(), ask.admission_id.clone()),
            attempt: ask.attempt,
            principal: Some(ask.principal.clone()),
            start,
            charged: admitted.charged.clone(),
            teaches: teaches
                .filter(|it| has_forecast || guessed.contains(it))
                .collect(),
            ranges,
            guessed,
            has_forecast,
            has_accounts: !self.accounts(caller).is_empty(),
            is_bounded: ask.calls > 0 || !ask.cost_max.is_empty(),
            calls: ask.calls,
            prices: self.prices_of(&ask.labels),
            expires: Some(self.now + periods.fold(600 * SECOND, u64::max)),
            ttl,
            lapses: ttl.map(|ttl| start + ttl),
            ..Grant::of(caller)
        }
    }
}
