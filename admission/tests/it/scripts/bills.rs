//! The commands and arguments of scripts that concern estimates, their corrections, and what a new policy inherits.
//!
//! `alias` and `extra` print nothing. They are part of the next `put`.

use super::accounts::money;
use super::{Failure, Script, dimensions, find, put, seconds, target};
use goldenscript::{Argument, Command};
use weir_admission::{
    AdminOperation, Amounts, Billing, DimensionName, EstimateCause, LabelValue, Operation,
    PrepaidBill, Rules, Stamp, State, SystemOperation,
};

impl Script {
    pub(super) fn run_for_bills(&mut self, command: &Command) -> Result<String, Failure> {
        let args = &command.args;
        let name = |nth: usize| LabelValue::new(&args[nth].value);
        let rules = || Rules::from_number(args[0].value.parse().ok()?);
        match command.name.as_str() {
            // `alias NAME ENTRY`
            "alias" => _ = self.draft.price_aliases.insert(name(0)?, name(1)?),
            // `extra MODEL KIND=PRICE`, in USD per million units
            "extra" => {
                let details = self.draft.price_details.entry(name(0)?).or_default();
                for (kind, price) in dimensions(args) {
                    (details.extra).insert(DimensionName::new(kind)?, seconds(price)?);
                }
            }
            // `rules VERSION`: begins anew under these
            "rules" => self.state = State::with_rules(rules().ok_or("no such rules")?),
            "seed" => return Ok(self.apply(Operation::System(SystemOperation::Seed([7; 16])))),
            "upgrade" => {
                let upgrade = SystemOperation::Upgrade(rules().ok_or("no such rules")?);
                return Ok(self.apply(Operation::System(upgrade)));
            }
            "tick" => return Ok(self.tick()),
            "booked" => return Ok(self.booked()),
            "plan" => return self.plan(args),
            _ => return self.run_for_tenants(command),
        }
        Ok(String::new())
    }

    /// `tick`: as a leader does, only if a booking is due.
    fn tick(&mut self) -> String {
        let now = Stamp::from_micros(self.now);
        if !self.state.is_booking_due(now) {
            return "nothing is due".into();
        }
        let tick = Operation::System(SystemOperation::Tick);
        self.state.apply(self.index, now, &[tick]);
        self.booked()
    }

    /// `booked`: the bookings of the last entry.
    fn booked(&self) -> String {
        let each = self.state.bookings().iter().map(|(_, it)| {
            let cause = it.estimated.map_or("settled", |(cause, _)| cause.as_str());
            let (booked, reversed) = (money(it.booked.into()), money(it.reversed.into()));
            format!("{} calls, {booked} {cause}, {reversed} reversed", it.calls)
        });
        format!("[{}]", Vec::from_iter(each).join("; "))
    }

    /// `plan`, with the arguments of `put`: what that would do to the quotas. The next `put` has the same limits.
    fn plan(&self, args: &[Argument]) -> Result<String, Failure> {
        let Operation::Admin(AdminOperation::PutPolicy(put)) = put(args, self.draft.clone())?
        else {
            return Err("no put".into());
        };
        let changes =
            (self.state).quota_changes(&target(), &put.policy, Stamp::from_micros(self.now));
        let lines = changes.iter().map(|it| {
            let begins = if it.takes_use {
                "takes the use"
            } else {
                "begins empty"
            };
            format!(
                "{} succeeds {:?} and {begins}: {} used up, {} own caps lost",
                it.limit, it.predecessors, it.used_up, it.caps_lost
            )
        });
        Ok(format!("[{}]", Vec::from_iter(lines).join("; ")))
    }
}

/// `priced=MICRO_USD because=CAUSE arrived=TOKENS`, and the words `whole` and `refused`.
pub(super) fn billing(args: &[Argument]) -> Result<Billing, Failure> {
    let cause = |name| EstimateCause::from_name(name).ok_or("no such cause");
    Ok(Billing {
        price: find(args, "priced").map(seconds).transpose()?,
        estimated: find(args, "because").map(cause).transpose()?,
        is_whole: args
            .iter()
            .any(|it| it.key.is_none() && it.value == "whole"),
        output: find(args, "arrived").map(str::parse).transpose()?,
        is_refused: (args.iter()).any(|it| it.key.is_none() && it.value == "refused"),
        is_confined: super::has_word(args, "confined"),
    })
}

/// `billed=SETTLED/ESTIMATED/CALLS`, in micro-USD and with the number of estimated calls.
pub(super) fn prepaid(args: &[Argument], own: Amounts) -> Result<Option<PrepaidBill>, Failure> {
    let Some(parts) = find(args, "billed").map(|it| Vec::from_iter(it.split('/'))) else {
        return Ok(None);
    };
    Ok(Some(PrepaidBill {
        settled: seconds(parts[0])?,
        estimated: seconds(parts[1])?,
        estimated_calls: parts[2].parse()?,
        own,
    }))
}
