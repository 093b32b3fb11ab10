//! `prices import`: turns an open table of prices into lines for a policy file, or into a change of a target's policy.

use super::{ChangeArgs, carry_out};
use crate::ctl::progress::Progress;
use crate::ctl::{CtlError, Form, show, when};
use clap::{ArgGroup, Args, Subcommand};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use weir_admission::LabelName;
use weir_client::Client;
use weir_node::admin::planner::Planned;
use weir_node::exit::Exit;
use weir_node::file_arg;
use weir_node::limits::PRICE_TABLE_BYTES_MAX;
use weir_policy::prices::{Import, Options, import};
use weir_proto::v1 as wire;

/// The label on which prices depend, unless a flag or the target names another.
const LABEL: &str = "model";

#[derive(Clone, Debug, Subcommand)]
pub(in crate::ctl) enum PricesCommand {
    /// Convert an open table of model prices to the `prices` of a policy. Needs no cluster without --target.
    #[command(group(
        ArgGroup::new("of_target")
            .args(["dry_run", "defaults", "expect_version", "yes", "replace"])
            .multiple(true)
            .requires("target")
    ))]
    Import(ImportArgs),
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ImportArgs {
    /// data.json of pydantic/genai-prices, or model_prices_and_context_window.json of LiteLLM; `-` reads standard
    /// input.
    file: PathBuf,
    /// Only the models of these providers, separated by commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    provider: Vec<String>,
    /// Only these models, separated by commas; `*` stands for any text. A name with a date gets the prices of its model.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    model: Vec<String>,
    /// The dimension for a kind of price, as in input=prompt_tokens; `input=` leaves it out. By default input, output,
    /// cache_read, cache_write and requests keep their names.
    #[arg(long, value_name = "KIND=NAME", value_delimiter = ',', value_parser = parse_dimension)]
    dimension: Vec<(String, String)>,
    /// Name the dimensions input_tokens and output_tokens, as a target with a provider does. With --target, its policy
    /// decides.
    #[arg(long, conflicts_with = "target")]
    for_provider: bool,
    /// The label that has the model's name in calls. Default: that of the target's prices, else model.
    #[arg(long, value_name = "NAME", value_parser = parse_label)]
    label: Option<String>,
    /// Also price the other names that the table lists for each model.
    #[arg(long)]
    aliases: bool,
    /// Name each model PROVIDER/MODEL.
    #[arg(long)]
    qualify: bool,
    /// Where long prompts cost more, take that price for all.
    #[arg(long)]
    highest: bool,
    /// Take the prices of this date, such as 2026-11-30. Default: today in UTC.
    #[arg(long, value_name = "DATE", value_parser = when::parse)]
    on: Option<when::When>,
    /// Put the prices into this target's policy, after showing the changes.
    #[arg(long)]
    target: Option<String>,
    /// Remove the target's prices of models that are not imported.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl PricesCommand {
    pub(in crate::ctl) fn file(&self) -> &Path {
        let PricesCommand::Import(args) = self;
        &args.file
    }
}

fn parse_dimension(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=');
    let (kind, name) = parts.ok_or("must be KIND=NAME, such as input=prompt_tokens")?;
    Ok((kind.trim().to_owned(), name.trim().to_owned()))
}

fn parse_label(text: &str) -> Result<String, String> {
    if [LabelName::TENANT, LabelName::PRIORITY].contains(&text) {
        return Err("must be a label of calls, such as model".into());
    }
    let label = LabelName::new(text).map_err(|rule| rule.to_string())?;
    Ok(label.to_string())
}

pub(in crate::ctl) async fn run(
    client: &Client,
    PricesCommand::Import(args): PricesCommand,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let text = read(&args.file)?;
    let mut imported = convert(&text, &args, args.for_provider)?;
    let mut in_force = wire::Target::default();
    if let Some(target) = &args.target {
        let _progress = Progress::start("the current policy");
        in_force = client.get_target(target).await?;
    }
    let old = in_force.policy.unwrap_or_default();
    // A wrong table or flag is reported before the cluster is asked, so the table is converted twice.
    if old.provider.is_some() {
        imported = convert(&text, &args, true)?;
    }
    // Only the JSON of the prices themselves has the notes in it.
    if form == Form::Table || args.target.is_some() {
        eprint!("{}", show::import_notes(&imported.notes));
    }
    let Some(target) = &args.target else {
        let label = args.label.as_deref().unwrap_or(LABEL);
        return Ok((show::imported(label, imported, form), Exit::Success));
    };
    let policy = wire::Policy {
        prices: merged(&old, imported.prices, &args)?,
        ..old.clone()
    };
    check(target, &policy)?;
    let planned = Planned::new(target.clone(), in_force.version, Some(&old), policy);
    if !planned.changes.is_empty() {
        eprintln!(
            "note: applying a policy file replaces these prices; `weir ctl export` prints the policy with them"
        );
    }
    carry_out(client, vec![planned], &args.change, form).await
}

fn wrong(file: &Path, error: impl Display) -> CtlError {
    CtlError::Usage(format!("{}: {error}", file.display()))
}

fn read(file: &Path) -> Result<String, CtlError> {
    let bytes = file_arg::read(file, PRICE_TABLE_BYTES_MAX).map_err(|error| wrong(file, error))?;
    String::from_utf8(bytes).map_err(|_| wrong(file, "not UTF-8; save it as UTF-8"))
}

fn convert(text: &str, args: &ImportArgs, for_provider: bool) -> Result<Import, CtlError> {
    let trimmed = |list: &[String]| Vec::from_iter(list.iter().map(|it| it.trim().to_owned()));
    let mut options = Options::default();
    (options.providers, options.models) = (trimmed(&args.provider), trimmed(&args.model));
    options.dimensions.clone_from(&args.dimension);
    (options.aliases, options.qualify) = (args.aliases, args.qualify);
    (options.highest, options.for_provider) = (args.highest, for_provider);
    let now_s = when::now_s();
    options.date = when::date(args.on.map_or(now_s, |on| on.unix_s(now_s)));
    import(text, &options).map_err(|error| wrong(&args.file, error))
}

/// The target's prices with the imported ones. A model that is imported gets only the table's dimensions.
fn merged(
    old: &wire::Policy,
    imported: wire::LabelPrices,
    args: &ImportArgs,
) -> Result<BTreeMap<String, wire::LabelPrices>, CtlError> {
    let known = old.prices.first_key_value();
    let label = args.label.as_ref().or(known.map(|(label, _)| label));
    let label = label.map_or(LABEL, String::as_str);
    let mut prices = match known.filter(|_| !args.replace) {
        Some((known, _)) if known != label => {
            return Err(CtlError::Usage(format!(
                "the target's prices depend on the label {known:?}; leave out --label, or remove them with --replace"
            )));
        }
        Some((_, prices)) => prices.clone(),
        None => wire::LabelPrices::default(),
    };
    prices.values.extend(imported.values);
    Ok([(label.to_owned(), prices)].into())
}

/// Checks the new policy as its file would be, with the same warnings.
fn check(target: &str, policy: &wire::Policy) -> Result<(), CtlError> {
    let file = weir_policy::write(target, policy);
    for written in weir_policy::parse(&file).map_err(CtlError::Refused)? {
        if let Some(mistake) = written.mistakes().first() {
            let rule = &mistake.message;
            return Err(CtlError::Refused(format!(
                "target {target:?} cannot take these prices: {rule}; --dimension and --model import fewer"
            )));
        }
        for warning in written.warnings() {
            eprintln!("warning: {target}: {warning}");
        }
    }
    Ok(())
}
