//! `prices import`: turns an open table of prices into lines for a policy file, or into a change of a target's policy.

use super::{ChangeArgs, carry_out};
use crate::ctl::progress::Progress;
use crate::ctl::{CtlError, Form, show, when};
use clap::{ArgGroup, Args, Subcommand};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use weir_admission::{LabelName, Rules};
use weir_client::Client;
use weir_node::admin::planner::Planned;
use weir_node::exit::Exit;
use weir_node::file_arg;
use weir_node::limits::PRICE_TABLE_BYTES_MAX;
use weir_node::plural::quoted;
use weir_policy::prices::{Import, Options, PriceList, Table, Tables};
use weir_policy::{priced_label, set_upstream_prices, upstream_prices};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;

const DAY_S: u64 = 86_400;
/// The label on which prices depend, unless a flag or the target names another.
const LABEL: &str = "model";

#[derive(Clone, Debug, Subcommand)]
pub(in crate::ctl) enum PricesCommand {
    /// Convert an open table of model prices to the `prices` of a policy. Needs no cluster without --target.
    #[command(group(
        ArgGroup::new("of_target")
            .args(["dry_run", "defaults", "expect_version", "yes", "replace", "upstream"])
            .multiple(true)
            .requires("target")
    ))]
    Import(ImportArgs),
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct ImportArgs {
    /// data.json of pydantic/genai-prices, or model_prices_and_context_window.json of LiteLLM, as a file or a URL;
    /// `-` reads standard input.
    file: PathBuf,
    /// Only the models of these providers, separated by commas. If several providers have a model of the same name, the first
    /// provider wins.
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
    /// The label that has the model's name in calls. Default: the label that the target's prices use, or else model.
    #[arg(long, value_name = "NAME", value_parser = parse_label)]
    label: Option<String>,
    /// Write a full entry, instead of an alias, for each further name of a model.
    #[arg(long)]
    aliases: bool,
    /// Name each model PROVIDER/MODEL.
    #[arg(long)]
    qualify: bool,
    /// Where long prompts cost more, take that price for all.
    #[arg(long)]
    highest: bool,
    /// Import only one price for each dimension. With --target, this is automatic if the cluster's feature level requires it.
    #[arg(long)]
    plain: bool,
    /// Take the prices of this date, such as 2026-11-30. Default: today in UTC.
    #[arg(long, value_name = "DATE", value_parser = when::parse)]
    on: Option<when::When>,
    /// Put the prices into this target's policy, after showing the changes.
    #[arg(long)]
    target: Option<String>,
    /// Put the prices into this upstream of the target.
    #[arg(long, value_name = "NAME")]
    upstream: Option<String>,
    /// Remove the target's prices, or the upstream's, of models that are not imported.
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
    let table = read(&args.file).and_then(|text| Table::read(&text));
    let table = table.map_err(|error| wrong(&args.file, error))?;
    let mut options = options(&args);
    let convert = |options: &Options| table.import(options).map_err(|it| wrong(&args.file, it));
    // A wrong table or flag is reported before the cluster is asked, so the table may be converted twice.
    let mut imported: Import = convert(&options)?;
    let mut in_force = wire::Target::default();
    if let Some(target) = &args.target {
        {
            let _progress = Progress::start("the current policy");
            in_force = client.get_target(target).await?;
        }
        options.for_provider = in_force.policy.iter().any(|it| it.provider.is_some());
        options.plain = args.plain || !takes_details(client).await?;
        if options.for_provider || options.plain != args.plain {
            imported = convert(&options)?;
        }
    }
    let old = in_force.policy.unwrap_or_default();
    // Only the JSON of the prices themselves has the notes in it.
    if form == Form::Table || args.target.is_some() {
        eprint!("{}", show::import_notes(&imported.notes));
    }
    let Some(target) = &args.target else {
        let label = args.label.as_deref().unwrap_or(LABEL);
        return Ok((show::imported(label, imported, form), Exit::Success));
    };
    let policy = merged(&old, &imported.prices, &args)?;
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

/// The text of a table in a file, or at a URL.
pub(crate) fn read(source: &Path) -> Result<String, String> {
    let bytes = match source.to_str().filter(|it| it.contains("://")) {
        Some(url) => weir_gateway::download(url, PRICE_TABLE_BYTES_MAX)?,
        None => file_arg::read(source, PRICE_TABLE_BYTES_MAX).map_err(|error| error.to_string())?,
    };
    String::from_utf8(bytes).map_err(|_| "not UTF-8; save it as UTF-8".into())
}

/// The tables that a policy file names, by paths from its folder. A pipe has none, so its paths begin at the working directory.
pub(super) fn tables_beside(policy_file: &Path) -> Tables<'_> {
    let is_file = !file_arg::is_read_once(policy_file) && !file_arg::is_stdin(policy_file);
    let folder = policy_file
        .parent()
        .filter(|_| is_file)
        .unwrap_or(Path::new(""));
    Tables::new(today(), move |name| {
        let path = if name == "-" || name.contains("://") {
            PathBuf::from(name)
        } else {
            folder.join(name)
        };
        read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    })
}

/// True if the cluster takes aliases, patterns and details of prices. If it does not, the operator is told.
pub(super) async fn takes_details(client: &Client) -> Result<bool, CtlError> {
    let level = client.routes().await?.feature_level;
    let takes = Rules::from_number(level).map_or(level > 0, Rules::tells_estimates_apart);
    if !takes {
        eprintln!(
            "warning: the cluster is below feature level 5, so only a price for each dimension is imported, without \
             patterns; import again after `weir ctl upgrade`"
        );
    }
    Ok(takes)
}

/// In days since the Unix epoch.
pub(crate) fn today() -> u32 {
    day_of(when::now_s())
}

fn day_of(unix_s: u64) -> u32 {
    u32::try_from(unix_s / DAY_S).unwrap_or(u32::MAX)
}

fn options(args: &ImportArgs) -> Options {
    let trimmed = |list: &[String]| Vec::from_iter(list.iter().map(|it| it.trim().to_owned()));
    let mut options = Options::default();
    (options.providers, options.models) = (trimmed(&args.provider), trimmed(&args.model));
    options.dimensions.clone_from(&args.dimension);
    (options.aliases, options.qualify) = (args.aliases, args.qualify);
    (options.highest, options.plain) = (args.highest, args.plain);
    options.for_provider = args.for_provider;
    let now_s = when::now_s();
    options.day = day_of(args.on.map_or(now_s, |on| on.unix_s(now_s)));
    options
}

/// The target's policy with the imported prices, as its own or as those of the upstream that the flags name.
fn merged(
    old: &wire::Policy,
    imported: &PriceList,
    args: &ImportArgs,
) -> Result<wire::Policy, CtlError> {
    let label = args.label.as_ref().or(priced_label(old));
    let label = label.map_or(LABEL, String::as_str);
    let Some(name) = &args.upstream else {
        return with_prices(old, label, imported, args);
    };
    let mut policy = old.clone();
    let Some(upstream) = (policy.upstreams.iter_mut()).find(|it| it.name == composed(name)) else {
        let known = match old.upstreams.len() {
            0 => "none".to_owned(),
            _ => quoted(old.upstreams.iter().map(|it| it.name.as_str())),
        };
        return Err(CtlError::Usage(format!(
            "--upstream {name:?}: the target has no such upstream; it has {known}"
        )));
    };
    let prices = with_prices(&upstream_prices(upstream), label, imported, args)?;
    set_upstream_prices(upstream, prices);
    Ok(policy)
}

/// A policy with the imported prices for the values of `label`. A model that is imported gets only what the table has.
fn with_prices(
    old: &wire::Policy,
    label: &str,
    imported: &PriceList,
    args: &ImportArgs,
) -> Result<wire::Policy, CtlError> {
    let known = old.prices.keys().next();
    let kept = match known.filter(|_| !args.replace) {
        Some(known) if known != label => {
            return Err(CtlError::Usage(format!(
                "the target's prices depend on the label {known:?}; leave out --label, or remove them with --replace"
            )));
        }
        Some(_) => PriceList::of(old),
        None => PriceList::default(),
    };
    let mut policy = old.clone();
    kept.overlaid(imported).put(label, &mut policy);
    Ok(policy)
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
