//! Loans, as the list of all their extensions and answers.

use super::meter::Meter;
use super::{SECOND, Target, Units, of};
use weir_admission::{Amounts, Blocks, Lent, Limit, LoanView, Renew, RenewOutcome};

/// What a branch may use alone under each limit of some policy.
type Kept = Vec<(Limit, u64)>;

/// For each limit of a policy, a branch's starts and the times until which the log covers them.
type Logged = Vec<Vec<(u64, u64)>>;

pub(super) struct Loan {
    /// Never empty.
    extensions: Vec<Extension>,
    /// The most of all answers that may be in use.
    kept: Kept,
    /// The same of those answers whose starts are not known to be in the logs, and all the others.
    at_once: Kept,
    by_age: Vec<(Kept, Logged)>,
    /// Its branch starts nothing after this.
    last: u64,
    /// Of all policies in its time.
    longest_period: u64,
}

struct Extension {
    asked: Renew,
    at: u64,
    version: u64,
    wanted: Units,
    size: Units,
    kept: Kept,
    logged: Logged,
}

/// Two clocks may be 0.2 % apart.
fn with_drift(span: u64) -> u64 {
    span + span / 500
}

/// What is kept, in a period of any limit. Nobody is alone for more than an hour.
fn under(kept: &Kept, limit: &Limit) -> u64 {
    let span = limit.per.min(with_drift(3_600 * SECOND) + 2 * SECOND);
    let same = kept
        .iter()
        .filter(|(old, _)| old.dimension == limit.dimension);
    same.map(|(old, units)| units * span.div_ceil(old.per))
        .min()
        .unwrap_or(0)
}

/// The starts that stay in the log for more than 3 s. Each may be older by the 1 s that an extension takes, and must be
/// there for a grant 1 s ahead.
fn logged(now: u64, limit: &Limit, by_age: &[u64; 64]) -> Vec<(u64, u64)> {
    let width = limit.per.div_ceil(64);
    let until =
        |slice: u64| (now + limit.per - SECOND).saturating_sub(with_drift(slice * width + SECOND));
    let slices = (1..)
        .zip(by_age)
        .map(|(slice, units)| (until(slice) / width * width, *units));
    slices.filter(|it| it.0 > now + 3 * SECOND).collect()
}

fn amounts(units: &Units) -> Amounts {
    Amounts::new(units.clone().into_iter().filter(|it| it.1 > 0).collect()).unwrap()
}

impl Extension {
    fn is_confirmed_by(&self, next: &Renew) -> bool {
        next.answered == self.asked.number && !next.alone
    }
}

impl Loan {
    fn newest(&self) -> &Extension {
        self.extensions.last().unwrap()
    }

    fn end(&self, period: u64) -> u64 {
        self.last + with_drift(period) + 2 * SECOND
    }

    pub(super) fn until(&self) -> u64 {
        self.end(self.longest_period)
    }

    fn is_silent_for(&self, now: u64, seconds: u64) -> bool {
        let mut pairs = self.extensions.windows(2);
        let confirmed = pairs.rfind(|pair| pair[0].is_confirmed_by(&pair[1].asked));
        let last_seen = confirmed.unwrap_or(&self.extensions)[0].at;
        self.newest().asked.alone || last_seen + seconds * SECOND <= now
    }

    fn alone(&self, now: u64, limit: &Limit) -> u64 {
        let uncovered = |(kept, logged): &(Kept, Logged)| {
            let starts = &logged[kept.iter().position(|it| it.0 == *limit).unwrap()];
            let covered = starts.iter().filter(|it| it.0 > now).map(|it| it.1);
            under(kept, limit).saturating_sub(covered.sum())
        };
        let most = self
            .by_age
            .iter()
            .map(uncovered)
            .fold(under(&self.at_once, limit), u64::max);
        let seconds = if self.by_age.is_empty() { 5 } else { 3 };
        u64::from(self.is_silent_for(now, seconds)) * most
    }

    /// Adds the newest answer to those that may be in use.
    fn open_newest(&mut self, limits: &[Limit]) {
        let (kept, logged) = (self.newest().kept.clone(), self.newest().logged.clone());
        let most = |old: &Kept, new: &Kept| -> Kept {
            limits
                .iter()
                .map(|it| (it.clone(), under(old, it).max(under(new, it))))
                .collect()
        };
        self.kept = most(&self.kept, &kept);
        if logged.is_empty() {
            self.at_once = most(&self.at_once, &kept);
        } else {
            self.at_once = most(&self.at_once, &Kept::new());
            self.by_age.push((kept, logged));
        }
    }

    fn counts(&self, now: u64, meter: &Meter) -> u64 {
        if !meter.lends() || self.end(meter.period()) <= now {
            return 0;
        }
        let holds = self
            .newest()
            .asked
            .holds
            .get(meter.dimension())
            .unwrap_or(0);
        holds.max(of(&self.newest().wanted, meter.dimension())) + self.alone(now, &meter.limit)
    }
}

impl Target {
    pub(super) fn lent(&self, meter: &Meter) -> u64 {
        self.loans
            .values()
            .map(|loan| loan.counts(self.now, meter))
            .sum()
    }

    /// Forgets loans that are over; the others outlast the limits in force.
    pub(super) fn sweep_loans(&mut self) {
        let (now, longest) = (self.now, self.longest_period());
        self.loans.retain(|_, loan| loan.until() > now);
        for loan in self.loans.values_mut() {
            loan.longest_period = loan.longest_period.max(longest);
            if loan.newest().version != self.version {
                (loan.at_once, loan.by_age) = (loan.kept.clone(), Vec::new());
                loan.extensions.last_mut().unwrap().logged.clear();
            }
        }
    }

    /// A deferred call of more than 98.8 % of a cap recalls the blocks.
    pub(super) fn recall_for(&mut self, cost: &Units, due: u64) {
        let large =
            |it: &Meter| of(cost, it.dimension()) + it.limit.cap * 12 / 1_000 > it.limit.cap;
        if !self.loans.is_empty() && self.meters.iter().any(large) {
            self.recalled_until = self.recalled_until.max(due + self.lapse() + 2 * SECOND);
        }
    }

    pub(super) fn extend_loan(&mut self, renew: &Renew) -> RenewOutcome {
        match self.loans.get(&renew.branch) {
            Some(loan) if loan.newest().asked.number >= renew.number => return RenewOutcome::Stale,
            None if self.loans.len() == 64 => return RenewOutcome::Full,
            Some(_) | None => {}
        }
        let mut loan = self.note_extension(renew);
        let policy = self.policy.clone().unwrap();
        let is_plain = policy.priorities.iter().all(|it| !it.strict);
        let lends = policy.blocks == Blocks::On && is_plain && !renew.call.is_zero();
        if lends && self.held_until <= self.now {
            self.lend(&mut loan, policy.alone_for > 0);
        }
        loan.open_newest(&policy.limits);
        let term = (60 * SECOND).max(7 * SECOND + policy.alone_for);
        loan.last = loan.last.max(self.now + with_drift(term));
        loan.longest_period = loan.longest_period.max(self.longest_period());
        let is_new = lends && renew.answered < loan.extensions[0].asked.number;
        let lent = Lent {
            number: renew.number,
            size: amounts(&loan.newest().size),
            kept: loan.newest().kept.iter().map(|it| it.1).collect(),
            policy_version: self.version,
            policy: (is_new || renew.policy_version != self.version).then_some(policy),
        };
        let may_go_alone = !renew.call.is_zero() && loan.kept.iter().any(|it| it.1 > 0);
        if lends || renew.alone || !renew.holds.is_zero() || may_go_alone {
            self.loans.insert(renew.branch, loan);
        }
        RenewOutcome::Lent(Box::new(lent))
    }

    /// Takes a loan out, with this extension and an answer that gives nothing.
    fn note_extension(&mut self, renew: &Renew) -> Loan {
        for (branch, loan) in &mut self.loans {
            if branch.node == renew.branch.node && branch.start < renew.branch.start {
                loan.last = loan.last.min(self.now);
            }
        }
        let mut loan = self.loans.remove(&renew.branch).unwrap_or(Loan {
            extensions: Vec::new(),
            kept: Kept::new(),
            at_once: Kept::new(),
            by_age: Vec::new(),
            last: 0,
            longest_period: 0,
        });
        if let Some(before) = loan
            .extensions
            .last()
            .filter(|it| it.is_confirmed_by(renew))
        {
            loan.kept = before.kept.clone();
            (loan.at_once, loan.by_age) = match before.logged.is_empty() {
                true => (before.kept.clone(), Vec::new()),
                false => (
                    Kept::new(),
                    vec![(before.kept.clone(), before.logged.clone())],
                ),
            };
        }
        loan.extensions.push(Extension {
            asked: renew.clone(),
            at: self.now,
            version: self.version,
            wanted: Units::new(),
            size: Units::new(),
            kept: Kept::new(),
            logged: Logged::new(),
        });
        loan
    }

    fn lend(&self, loan: &mut Loan, may_go_alone: bool) {
        for (place, meter) in self.meters.iter().enumerate() {
            let (wanted, size) = self.block(loan, meter);
            let answer = loan.extensions.last_mut().unwrap();
            for (all, units) in [(&mut answer.wanted, wanted), (&mut answer.size, size)] {
                let least = all.entry(meter.dimension().clone()).or_insert(units);
                *least = units.min(*least);
            }
            let asked = &answer.asked;
            if may_go_alone
                && (asked.policy_version, asked.used.len()) == (self.version, self.meters.len())
            {
                let (logged, cap) = (meter.used(self.now), meter.limit.cap);
                let used = asked.used[place].min(logged);
                let mut kept = if logged > cap {
                    used * cap / logged
                } else {
                    used
                };
                if let Some(by_age) = asked.used_by_age.get(place) {
                    let starts = self::logged(self.now, &meter.limit, by_age);
                    kept = kept.min(starts.iter().map(|it| it.1).sum());
                    answer.logged.push(starts);
                }
                answer.kept.push((meter.limit.clone(), kept));
            }
        }
    }

    /// What one limit wants to lend, and what it can.
    fn block(&self, loan: &Loan, meter: &Meter) -> (u64, u64) {
        let (now, cap, asked) = (self.now, meter.limit.cap, &loan.newest().asked);
        if !meter.lends() || now < self.recalled_until {
            return (0, 0);
        }
        let others = self
            .loans
            .values()
            .filter(|it| it.end(meter.period()) > now);
        let branches = others.count() as u64 + 1;
        let room =
            cap.saturating_sub(meter.used(now) + self.lent(meter) + loan.alone(now, &meter.limit));
        let mut wanted = cap * 12 / 1_000 / branches;
        let nobody_waits = (0..self.classes.len()).all(|class| self.queued(class).is_empty());
        if nobody_waits && meter.limit.per <= 3_600 * SECOND {
            let most = (cap / 20).max(asked.call.get(meter.dimension()).unwrap_or(0));
            wanted = wanted.max(most.min(room / branches).min(room / 2));
        }
        let has = match loan.extensions.as_slice() {
            [.., before, _] if before.version == self.version && now < loan.last => {
                of(&before.size, meter.dimension())
            }
            _ => 0,
        };
        let keeps = has.min(asked.holds.get(meter.dimension()).unwrap_or(0));
        (wanted, wanted.min(room.max(keeps)))
    }

    pub(super) fn view_loans(&self) -> Vec<LoanView> {
        let now = self.now;
        let view = |loan: &Loan| LoanView {
            branch: loan.newest().asked.branch,
            region: loan.extensions[0].asked.region.clone(),
            size: if now < loan.last {
                amounts(&loan.newest().size)
            } else {
                Amounts::default()
            },
            counts: self.meters.iter().map(|it| loan.counts(now, it)).collect(),
            silent_for: now - loan.newest().at,
            alone: loan.is_silent_for(now, 5)
                && self
                    .meters
                    .iter()
                    .any(|it| under(&loan.kept, &it.limit) > 0),
            ends_in: loan.until() - now,
        };
        self.loans
            .values()
            .filter(|it| it.until() > now)
            .map(view)
            .collect()
    }
}
