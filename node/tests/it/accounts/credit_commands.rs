//! Credit, members and lists of tenants in `weir ctl`, and the changes that would lose credit.

use super::commands::expect;
use super::*;
use crate::command::file;
use crate::ctl::ctl_json;
use std::path::Path;

const CREDIT: &str = "{ name = 'credit', each = 'tenant', kind = 'fixed', per = 'never', cap = '$0', queue_max = 0, notify_below = '$5' },";

/// A command, its exit code, and texts that it prints.
type Step<'a> = (&'a str, i32, &'a [&'a str]);

/// The command that applies a file with two targets. A token at the second costs a millionth of a dollar.
fn apply(dir: &Path, name: &str, credit: &str, other_cap: u64) -> String {
    let policy = format!(
        "[[target]]\nname = 'a'\n{HIGH}\nlimit = [{{ dimension = 'requests', cap = {other_cap}, per = '60s' }}]\n\
         [[target]]\nname = 'llm'\nreply_window = '5s'\nestimate = 'learned'\nledger_label = 'user'\n{HIGH}\n\
         prices.model.m = {{ input = '1' }}\nlimit = [{credit}\
         {{ name = 'plan', each = 'tenant', kind = 'fixed', per = 'month', starts = 'billing_day', cap = '$200' }},\
         {{ name = 'member', each = 'user', kind = 'fixed', per = 'week', starts = 'sun', cap = '$20' }}]"
    );
    format!("apply -f {}", file(dir, name, &policy))
}

async fn run(cluster: &Cluster, steps: &[Step<'_>]) {
    for (line, code, texts) in steps {
        expect(cluster, line, *code, texts).await;
    }
}

#[rustfmt::skip]
const PAYMENTS: &[Step<'static>] = &[
    ("admit llm --tenant acme --label model=m --cost input=9", 1, &["rejected", "credit"]),
    ("tenants llm --refused", 0, &["acme", "credit is spent"]),
    ("explain llm --tenant acme --label model=m --cost input=9", 0, &["after a top-up", "limit credit has a balance of $0.00"]),
    // What a shell leaves of "credit=$20".
    ("adjust llm acme --id p1 --add credit=0", 2, &["in single quotes"]),
    ("adjust llm acme --id p1 --add credit=$20,00", 2, &["a point before its decimals"]),
    ("adjust llm acme --id p1 --add credit=$1 --add credit=$2", 2, &["twice"]),
    ("adjust llm acme --id p1 --add credt=$20", 2, &["--add must name", "\"credt\""]),
    ("adjust llm acme --id p1", 2, &["--add", "--refund"]),
    ("adjust llm acme --id p1 --add credit=$20", 0, &["\"p1\" applied", "a balance of $20.00"]),
    ("adjust llm acme --id p1 --add credit=20usd", 0, &["already applied", "a balance of $20.00"]),
    ("adjust llm acme --id p1 --add credit=$21", 1, &["other contents"]),
    ("adjust llm acme --id c1 --charge $3 --label model=m --label user=ann", 0, &["a balance of $17.00"]),
    ("adjust llm acme --id r1 --refund $0.40 --label model=m --label user=ann", 0, &["a balance of $17.40"]),
    ("adjust llm acme --id back --add credit=-$20 --add plan=$5", 0, &["a debt of $2.60", "$5.00 added"]),
    ("adjustments llm acme", 0, &["credit=-$20.00,plan=$5.00", "- - $0.40 model=m,user=ann"]),
    ("tenants llm --prefix ac", 0, &["acme - credit: -$2.60, plan: $202.40/$205.00"]),
    ("tenants llm --prefix b", 0, &["no tenant whose name begins with \"b\""]),
    ("ledger llm", 0, &["VALUE LABEL CALLS", "acme m ann", "$2.60"]),
    ("ledger llm --csv", 0, &["\"refund_usd\",\"label\"", "\"ann\""]),
    ("target llm", 0, &["4 adjustments", "week from sunday in UTC", "month from billing_day"]),
];

#[rustfmt::skip]
const MEMBERS: &[Step<'static>] = &[
    ("tenant llm acme --billing-day 17", 0, &["begins on day 17", "a debt of $2.60"]),
    ("tenant llm acme --billing-day 32", 2, &["--billing-day"]),
    ("tenant llm acme --for ann --cap member=$50", 0, &["member = $50.00 for ann", "$2.60 $47.40 $50.00"]),
    ("tenant llm acme --for ann --cap plan=$50", 2, &["leave out --for"]),
    ("tenant llm acme --for ann --reset plan", 2, &["leave out --for"]),
    ("tenant llm acme --for bob --reset", 0, &["reset \"member\"", "user (bob)"]),
    ("tenant llm acme --members", 0, &["$2.60 $47.40 $50.00", "user (ann)"]),
    ("tenant llm acme --reset member --all-values", 0, &["for all members"]),
    ("tenant llm acme --for ann --remove-cap member", 0, &["caps as in the policy", "$0.00 $20.00 $20.00"]),
    ("reset llm credit", 2, &["only by adjustments"]),
    ("reset llm plan", 0, &["reset for all tenants"]),
    ("quota llm --tenant acme", 0, &["$0.00 $205.00 $205.00", "never"]),
];

#[tokio::test]
async fn credit_is_sold_shown_and_lost_only_on_purpose() {
    let (cluster, dir) = (start(1).await, tempfile::tempdir().unwrap());
    let first = apply(dir.path(), "first.toml", CREDIT, 7);
    let warnings = ["no [webhook]", "must repeat each row's field `label`"];
    expect(&cluster, &first, 0, &warnings).await;
    run(&cluster, PAYMENTS).await;
    run(&cluster, MEMBERS).await;
    let listed = ctl_json(&cluster, &["tenants", "llm"]).await;
    assert_eq!(listed["tenants"][0]["limits"][0]["balance"], -2_600_000);
    assert_eq!(listed["tenants"][0]["terms"]["billing_day"], 17);

    let renamed = CREDIT.replace("'credit'", "'wallet'");
    let renamed = apply(dir.path(), "renamed.toml", &renamed, 7);
    let without = apply(dir.path(), "without.toml", "", 8);
    let [dry_run, dropping] = ["--dry-run", "--drop-credit"].map(|it| format!("{without} {it}"));
    let lost = "all credit and debts in limit \"wallet\" are lost";
    #[rustfmt::skip]
    let changes: &[Step<'_>] = &[
        (renamed.as_str(), 0, &["applied"]),
        (dry_run.as_str(), 0, &[lost, "needs --drop-credit"]),
        (without.as_str(), 2, &[lost, "nothing changed"]),
        ("target a", 0, &["version 1,"]),
        ("delete llm", 2, &["\"wallet\"", "--drop-credit"]),
        ("tenant llm acme --delete", 2, &["--drop-credit is needed"]),
        ("tenant llm acme", 0, &["wallet has a debt of $2.60"]),
        ("tenant llm acme --delete --drop-credit", 0, &["deleted"]),
        ("tenant llm acme --delete", 0, &["nothing changed"]),
        (dropping.as_str(), 0, &[lost, "applied"]),
        ("rollback llm 2", 0, &["applied"]),
        ("rollback llm 3", 2, &[lost, "needs --drop-credit"]),
        ("delete llm --drop-credit", 0, &["removed"]),
    ];
    run(&cluster, changes).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_refund_above_the_use_says_which_limits_have_got_it() {
    let (cluster, dir) = (start(1).await, tempfile::tempdir().unwrap());
    let (without, with) = (
        apply(dir.path(), "without.toml", "", 7),
        apply(dir.path(), "with.toml", CREDIT, 7),
    );
    let remedy = "send that as add for \"plan\" alone";
    #[rustfmt::skip]
    let steps: &[Step<'_>] = &[
        (without.as_str(), 0, &[]),
        ("adjust llm bob --id r1 --refund $40 --label model=m", 0, &["the ledger has the whole refund of $40.00", remedy]),
        (with.as_str(), 0, &[]),
        ("adjust llm acme --id r2 --refund $40 --label model=m", 0, &["limit \"credit\" have the whole refund of $40.00", remedy, "a balance of $40.00"]),
    ];
    run(&cluster, steps).await;
    cluster.shutdown().await;
}
