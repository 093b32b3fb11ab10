//! What the plan of `weir ctl apply` says of a changed budget, and that the change then does just that.

use super::commands::expect;
use super::*;
use crate::command::file;

#[tokio::test]
async fn a_plan_counts_the_tenants_that_a_changed_budget_affects() {
    let cluster = start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let apply = |budget: &str| {
        let policy = format!(
            "[[target]]\nname = 'api'\nreply_window = '5s'\n{HIGH}\nprices.model.m = {{ input = '1' }}\n\
             limit = [{{ each = 'tenant', kind = 'fixed', estimate = 'learned', {budget} }}]"
        );
        format!("apply -f {}", file(dir.path(), "api.toml", &policy))
    };
    let monthly = apply("name = 'monthly', cap = '$5', per = 'month'");
    expect(&cluster, &monthly, 0, &[]).await;
    for (tenant, tokens) in [("a", 3_000_000), ("b", 2_000_000), ("c", 10)] {
        let cost = format!("input={tokens}");
        let admit = format!("admit api --tenant {tenant} --label model=m --cost {cost} -q");
        let grant = expect(&cluster, &admit, 0, &[]).await;
        let release = format!("release api {grant} --actual {cost}");
        expect(&cluster, &release, 0, &[]).await;
    }
    expect(&cluster, "tenant api c --cap monthly=$50", 0, &[]).await;

    let renamed = apply("name = 'plan', cap = '$5', per = 'month'");
    let note = "note: api: limit \"plan\" takes the use of \"monthly\"";
    let said = expect(&cluster, &renamed, 0, &[note]).await;
    assert!(!said.contains("warning"), "{said}");
    expect(&cluster, "quota api --tenant a", 0, &["$3.00 $2.00 $5.00"]).await;
    expect(&cluster, "quota api --tenant c", 0, &["$50.00"]).await;

    let empty = apply("name = 'daily', cap = '$1', per = 'day', inherits = false") + " --dry-run";
    let warning = "limit \"daily\" begins empty: the own caps of 1 tenant no longer apply";
    expect(&cluster, &empty, 0, &[warning]).await;

    let credit = apply("name = 'credit', cap = '$0', per = 'never'") + " --dry-run";
    expect(&cluster, &credit, 0, &["stays as a debt"]).await;

    let daily = apply("name = 'daily', cap = '$1', per = 'day'");
    let warning = "warning: api: limit \"daily\" takes the use of \"plan\": 2 tenants begin used up, and the own caps of \
                   1 tenant no longer apply";
    expect(&cluster, &daily, 0, &[warning]).await;
    expect(&cluster, "quota api --tenant b", 0, &["$2.00 $0.00 $1.00"]).await;
    expect(&cluster, "quota api --tenant c", 0, &["$1.00"]).await;

    let note = "limit \"plan\" takes the use of \"daily\"";
    expect(&cluster, "rollback api 2", 0, &[note]).await;
    expect(&cluster, "quota api --tenant a", 0, &["$3.00 $2.00 $5.00"]).await;
    expect(&cluster, "quota api --tenant c", 0, &["$50.00"]).await;
    cluster.shutdown().await;
}
