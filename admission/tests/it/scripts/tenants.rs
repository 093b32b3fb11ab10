//! The commands of scripts that concern top-ups, members, lists of tenants and notices.

use super::accounts::{labels, pairs};
use super::{Failure, Script, find, principal, span, target};
use goldenscript::{Argument, Command};
use weir_admission::{
    AdjustTenant, AdjustmentId, Clearing, Delivered, LabelValue, LimitLeft, LimitName, Operation,
    ResetLimit, TenantName, TenantOutcome, Transfer, WalkTenant,
};

const ALL: (u128, usize) = (0, usize::MAX);

impl Script {
    pub(super) fn run_for_tenants(&mut self, command: &Command) -> Result<String, Failure> {
        let args = &command.args;
        let tenant = || TenantName::new(&args[0].value);
        Ok(match command.name.as_str() {
            "adjust" => self.apply(adjust(args)?),
            "walk" => self.apply(walk(args)?),
            // `reset LIMIT`
            "reset" => self.apply(Operation::from(ResetLimit {
                target: target(),
                limit: LimitName::new(&args[0].value)?,
            })),
            "tenants" => self.tenants(),
            "unnamed" => format!("{} unnamed", self.state.unnamed_accounts(&target())),
            // `members TENANT`
            "members" => {
                let page = (self.state).members(&target(), &tenant()?, ALL, self.state.now());
                let mut members = Vec::from_iter(page.ok_or("no policy")?.items.iter().map(left));
                members.sort();
                format!("[{}]", members.join("; "))
            }
            // `adjustments TENANT`, read in pages of one
            "adjustments" => {
                let (mut after, mut ids) = (Some(0), Vec::new());
                while let Some(from) = after {
                    let page = self.state.adjustments(&target(), &tenant()?, (from, 1));
                    let page = page.ok_or("no policy")?;
                    ids.extend(
                        page.items
                            .iter()
                            .map(|it| format!("{} by {}", it.id, it.principal)),
                    );
                    after = page.next;
                }
                format!("[{}]", ids.join("; "))
            }
            "notices" => self.notices(),
            // `deliver NUMBER…`: the notices that `notices` has shown under these numbers
            "deliver" => {
                let mut notices = Vec::new();
                for arg in args {
                    notices.push(self.notices[arg.value.parse::<usize>()? - 1]);
                }
                let target = target();
                self.apply(Operation::from(Delivered { target, notices }))
            }
            // `ledger_label NAME`, which is part of the next `put`
            "ledger_label" => {
                self.draft.ledger_label = Some(weir_admission::LabelName::new(&args[0].value)?);
                String::new()
            }
            "waits" => {
                self.wait();
                let view = self.state.view(&target(), self.state.now());
                let waits = view.ok_or("no policy")?.waits.into_iter().map(|it| {
                    let model = it.model.as_ref().map_or("-", LabelValue::as_str);
                    format!("{} for {model} by {}", span(it.wait), it.principal)
                });
                format!("[{}]", Vec::from_iter(waits).join("; "))
            }
            other => return Err(format!("no command {other}").into()),
        })
    }

    fn tenants(&mut self) -> String {
        self.wait();
        let names = self.state.tenant_names(&target(), None, usize::MAX);
        let tenants = names.into_iter().flatten().map(|name| {
            let view = self
                .state
                .tenant(&target(), name, self.state.now())
                .unwrap();
            assert!(view.is_known);
            format!(
                "{name}: {}",
                Vec::from_iter(view.limits.iter().map(left)).join(", ")
            )
        });
        format!("[{}]", Vec::from_iter(tenants).join("; "))
    }

    /// The notices that are due. Each id gets the next number when it is first shown.
    fn notices(&mut self) -> String {
        self.wait();
        let page = self.state.notices(&target(), ALL, self.state.now());
        let mut due = page.map(|it| it.items).unwrap_or_default();
        due.sort_by_key(|it| (it.tenant.clone(), it.value.clone(), it.threshold));
        let lines = due.into_iter().map(|it| {
            if !self.notices.contains(&it.key) {
                self.notices.push(it.key);
            }
            let number = self.notices.iter().position(|key| *key == it.key).unwrap() + 1;
            let tenant = it.tenant.as_ref().map_or("all", TenantName::as_str);
            let value = it.value.map(|it| format!("/{it}")).unwrap_or_default();
            format!(
                "{number}: {tenant}{value} {} {:?} at {}/{}",
                it.limit, it.threshold, it.used, it.cap
            )
        });
        format!("[{}]", Vec::from_iter(lines).join("; "))
    }
}

pub(super) fn describe(outcome: &TenantOutcome) -> String {
    match outcome {
        TenantOutcome::Updated(terms) => {
            let day = terms.billing_day.map(|day| format!(", billing_day: {day}"));
            let (tier, caps, day) = (&terms.tier, &terms.caps, day.unwrap_or_default());
            format!("Updated(Terms {{ tier: {tier:?}, caps: {caps:?}{day} }})")
        }
        TenantOutcome::Adjusted { is_new: true } => "applied".into(),
        TenantOutcome::Adjusted { is_new: false } => "already".into(),
        TenantOutcome::Refused(refusal) => format!("{refusal:?}"),
        TenantOutcome::Walked { .. } | TenantOutcome::Reset => format!("{outcome:?}"),
    }
}

fn left(limit: &LimitLeft) -> String {
    let value = limit.value.as_ref().map(|it| format!("{it} "));
    format!(
        "{}{} {}/{}",
        value.unwrap_or_default(),
        limit.name,
        limit.used,
        limit.cap
    )
}

/// `adjust TENANT ID add=LIMIT/UNITS charge=… refund=… user=… model=… by=…`, with money in micro-USD
fn adjust(args: &[Argument]) -> Result<Operation, Failure> {
    let money = |key| find(args, key).map(str::parse).transpose();
    let mut adjust = AdjustTenant {
        target: target(),
        tenant: TenantName::new(&args[0].value)?,
        id: AdjustmentId::new(&args[1].value)?,
        principal: principal(args)?,
        at: 0,
        add: Default::default(),
        transfer: (money("charge")?.map(Transfer::Charge))
            .or(money("refund")?.map(Transfer::Refund)),
        labels: labels(args)?,
    };
    for (limit, units) in pairs(args, "add") {
        adjust.add.insert(LimitName::new(limit)?, units.parse()?);
    }
    Ok(adjust.into())
}

/// `walk TENANT`, with `reset=LIMIT|all`, or the word `delete` and perhaps `drop_credit`
fn walk(args: &[Argument]) -> Result<Operation, Failure> {
    let is = |word| super::has_word(args, word);
    let clearing = match find(args, "reset") {
        Some(name) => Some(Clearing::Reset {
            limits: (name != "all")
                .then(|| LimitName::new(name))
                .transpose()?
                .into_iter()
                .collect(),
            all: name == "all",
        }),
        None => is("delete").then(|| Clearing::Delete {
            drop_credit: is("drop_credit"),
        }),
    };
    Ok(Operation::from(WalkTenant {
        target: target(),
        tenant: TenantName::new(&args[0].value)?,
        clearing,
        from: 0,
    }))
}
