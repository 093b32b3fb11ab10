//! The commands and arguments of scripts that concern upstreams.
//!
//! `upstream`, `upstream_price` and `affinity_wait` print nothing. They are part of the next `put`.

use super::accounts::pairs;
use super::{Failure, Script, admit, dimensions, duration, find, number, seconds, span, target};
use goldenscript::{Argument, Command};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    DimensionName, LabelName, LabelValue, LimitName, Operation, ProviderLimit, Routing, Upstream,
    UpstreamUse, UpstreamWait, WorkerOperation,
};

impl Script {
    pub(super) fn run_for_upstreams(&mut self, command: &Command) -> Result<String, Failure> {
        let args = &command.args;
        match command.name.as_str() {
            "upstream" => self.draft.upstreams.push(upstream(args)?),
            // `upstream_price MODEL input_tokens=1.25`, for the last upstream, in USD per million units
            "upstream_price" => {
                let upstream = self.draft.upstreams.last_mut().ok_or("no upstream")?;
                let by_value = upstream.prices.entry(LabelName::new("model")?).or_default();
                let prices = (by_value.entry(LabelValue::new(&args[0].value)?)).or_default();
                for (dimension, price) in dimensions(args) {
                    prices.insert(DimensionName::new(dimension)?, seconds(price)?);
                }
            }
            "affinity_wait" => self.draft.affinity_wait = seconds(&args[0].value)?,
            "upstreams" => {
                self.apply_unnumbered(crate::make::sweep(&target()));
                let view = self.state.view(&target(), self.state.now());
                let upstreams = view.ok_or("no policy")?.upstreams;
                return Ok(Vec::from_iter(upstreams.iter().map(describe_use)).join("; "));
            }
            // `candidates`, with the arguments of `admit`
            "candidates" => {
                let Operation::Worker(WorkerOperation::Admit(ask)) = admit(args)? else {
                    return Err("no ask".into());
                };
                let explained = self.state.explain(&ask).map_err(|it| format!("{it:?}"))?;
                return Ok(
                    Vec::from_iter(explained.upstreams.iter().map(describe_wait)).join("; "),
                );
            }
            "homes" => return self.homes(args),
            _ => return self.run_for_providers(command),
        }
        Ok(String::new())
    }

    /// `homes`, with the arguments of `admit`: the homes of the affinities 1 to 1,200, and their moves since the last `homes`.
    fn homes(&mut self, args: &[Argument]) -> Result<String, Failure> {
        let Operation::Worker(WorkerOperation::Admit(mut ask)) = admit(args)? else {
            return Err("no ask".into());
        };
        let mut homes = Vec::new();
        for affinity in 1..=1_200 {
            ask.routing.as_mut().ok_or("not routed")?.affinity = affinity;
            let explained = self.state.explain(&ask).map_err(|it| format!("{it:?}"))?;
            let home = explained.upstreams.iter().find(|it| it.is_home);
            homes.push(home.ok_or("no home")?.name.to_string());
        }
        let moves = (self.homes.iter().zip(&homes)).filter(|(from, to)| from != to);
        let moves = tally(moves.map(|(from, to)| format!("{from} to {to}")));
        let text = format!("{}; moved [{moves}]", tally(homes.iter().cloned()));
        self.homes = homes;
        Ok(text)
    }
}

/// How often each text occurs.
fn tally(texts: impl Iterator<Item = String>) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for text in texts {
        *counts.entry(text).or_default() += 1;
    }
    Vec::from_iter(counts.iter().map(|(text, count)| format!("{text} {count}"))).join(", ")
}

fn names(text: Option<&str>) -> Result<BTreeSet<LabelValue>, Failure> {
    let names = text.into_iter().flat_map(|it| it.split('/'));
    Ok(names.map(LabelValue::new).collect::<Result<_, _>>()?)
}

/// `to=UPSTREAM/… avoid=UPSTREAM/… affinity=NUMBER`
pub(super) fn routing(args: &[Argument]) -> Result<Option<Box<Routing>>, Failure> {
    let routing = Routing {
        upstreams: names(find(args, "to"))?,
        avoid: names(find(args, "avoid"))?,
        affinity: number(args, "affinity", 0)?,
    };
    Ok((routing != Routing::default()).then(|| Box::new(routing)))
}

/// `upstream NAME requests=CAP spill=… models=MODEL/… only=LABEL/VALUE/…`. The caps are by the minute, and one with `/start` is
/// only where the search begins.
fn upstream(args: &[Argument]) -> Result<Upstream, Failure> {
    let mut upstream = Upstream {
        spill_after: duration(args, "spill")?.unwrap_or(0),
        models: names(find(args, "models"))?,
        ..Upstream::new(LabelValue::new(&args[0].value)?)
    };
    for (label, values) in pairs(args, "only") {
        (upstream.only).insert(LabelName::new(label)?, names(Some(values))?);
    }
    for (dimension, cap) in dimensions(args) {
        let name = LimitName::new(&format!("{}:{dimension}", upstream.name))?;
        let mut limit = ProviderLimit::new(name, DimensionName::new(dimension)?, 60_000_000);
        match cap.strip_suffix("/start") {
            Some(start) => limit.start_cap = Some(start.parse()?),
            None => limit.cap = Some(cap.parse()?),
        }
        upstream.provider_limits.push(limit);
    }
    Ok(upstream)
}

/// The part of an admission that names its upstream.
pub(super) fn describe(admitted: &weir_admission::Admitted) -> String {
    let upstream = admitted.upstream.as_ref();
    upstream.map_or_else(String::new, |name| format!(", at {name}"))
}

fn describe_use(it: &UpstreamUse) -> String {
    let cap = it.requests_cap.map_or("?".into(), |cap| cap.to_string());
    let held = if it.held_for > 0 { " and held" } else { "" };
    format!(
        "{} {:?}{held}, {}/{cap} requests, {} waiting",
        it.name, it.health, it.requests, it.waiting
    )
}

fn describe_wait(it: &UpstreamWait) -> String {
    let mut text = it.name.to_string();
    text.extend(
        it.wait
            .map(|wait| format!(" {} + {}", span(wait), span(it.penalty))),
    );
    text.extend(it.left_out.map(|why| format!(" left out ({why:?})")));
    text.extend(it.is_home.then_some(" home"));
    text.extend(it.is_chosen.then_some(" chosen"));
    text
}
