//! Replays of recorded calls, over HTTP and with `weir ctl`.

use super::operators::{at_follower, principals};
use super::*;
use crate::command::file;
use crate::ctl::{ctl, ctl_json};
use weir_node::limits::REPLAY_TARGETS_MAX;

const GUIDE: &str = include_str!("../../../../docs/guides/what-if.md");

/// The test target with this daily quota for each tenant, whose calls never wait.
fn with_quota(cap: u64) -> String {
    format!(
        "[[target]]\nname = '{TARGET}'\npriority = [{{ name = 'high', weight = 1 }}]\n\
         limit = [{{ name = 'quota', dimension = 'requests', each = 'tenant', cap = {cap}, per = '1d', queue_max = 0 }}]\n"
    )
}

/// Makes five calls and replays them. A change of the leader loses them, and then that is repeated.
async fn replay_five(caller: &Caller, cap: u64) -> Value {
    let mut round = 0;
    let replayed = async || {
        round += 1;
        let tenant = format!("tenant-{cap}-{round}");
        for _ in 0..5 {
            caller
                .post("admit", &call(json!({"tenant": tenant})))
                .await
                .ok();
        }
        let mut answer = caller
            .operate("POST policy/what-if", with_quota(cap))
            .await
            .ok();
        let mut replay = answer["targets"][0].take();
        for result in ["observed", "current", "proposed"] {
            let tenants = replay[result]["tenants"].as_array()?;
            let own = tenants
                .iter()
                .find(|it| it["name"] == tenant && it["calls"] == 5);
            replay[result] = own?.clone();
        }
        Some(replay)
    };
    eventually("a replay of five calls", replayed).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_has_the_leader_replay_and_nothing_changes() {
    let (cluster, _, caller) = at_follower().await;
    let replay = replay_five(&caller, 2).await;
    assert_eq!(
        (&replay["target"], &replay["version"]),
        (&json!(TARGET), &json!(1))
    );
    let admitted = ["observed", "current", "proposed"].map(|it| replay[it]["admitted"].as_u64());
    assert_eq!(admitted, [5, 5, 2].map(Some), "{replay}");
    assert_eq!(replay["proposed"]["limit"], "quota");

    let dir = tempfile::tempdir().unwrap();
    let both = with_quota(2) + &with_quota(2).replace(TARGET, "demo/new");
    let arguments = [
        "apply",
        "-f",
        &file(dir.path(), "both.toml", &both),
        "--what-if",
    ];
    let json = ctl_json(&cluster, &arguments).await;
    assert_eq!(json["targets"][0]["replay"]["version"], 1, "{json}");
    assert_eq!(json["targets"][1]["replay"]["calls"], 0, "{json}");
    let (code, text, stderr) = ctl(&cluster, &arguments).await;
    assert_eq!(code, 0, "{stderr}");
    assert!(
        text.contains("note: There is nothing to replay: the target is new"),
        "{text}"
    );
    assert_eq!(target(&cluster).await.version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_checked_as_for_applying_it_and_so_is_its_sender() {
    let (_cluster, _, anyone) = at_follower().await;
    for wrong in [
        with_quota(1).replace("1d", "soon"),
        "{}".into(),
        String::new(),
    ] {
        let [mut applied, mut replayed] = [Value::Null, Value::Null];
        for (problem, line) in [
            (&mut applied, "POST policy"),
            (&mut replayed, "POST policy/what-if"),
        ] {
            *problem = anyone.operate(line, &wrong).await.problem(400, "MALFORMED");
        }
        assert!(
            wrong.is_empty() || applied["errors"] == replayed["errors"],
            "{replayed}"
        );
    }
    let many =
        (0..=REPLAY_TARGETS_MAX).map(|it| with_quota(1).replace(TARGET, &format!("demo/{it}")));
    let many = anyone
        .operate("POST policy/what-if", String::from_iter(many))
        .await;
    assert!(
        many.problem(400, "MALFORMED")
            .to_string()
            .contains("1 to 16")
    );

    let [_, team, _] = principals(&anyone).await;
    team.operate("POST policy/what-if", with_quota(1))
        .await
        .ok();
    let foreign = team.operate(
        "POST policy/what-if",
        with_quota(1).replace(TARGET, "other"),
    );
    foreign.await.problem(403, "FORBIDDEN");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_records_nothing_says_so() {
    let keys = "priority = [{ name = 'p', weight = 1 }]\nlimit = [{ dimension = 'requests', cap = 1, per = '1m' }]";
    let cluster = start_configured(1, keys, |config| config.replay.max_mib = 0).await;
    let caller = Caller::of(&cluster, NodeId(1));
    let answer = caller
        .operate("POST policy/what-if", with_quota(1))
        .await
        .ok();
    assert!(
        answer["targets"][0]["notes"]
            .to_string()
            .contains("replay.max_mib is 0"),
        "{answer}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_commands_run() {
    let cluster = start(1).await;
    let caller = Caller::of(&cluster, NodeId(1));
    let sample = include_str!("../../../runtime/src/traffic/policies.toml");
    caller.operate("POST policy", sample).await.ok();
    let cost = json!({"requests": 1, "input_tokens": 100});
    let fields = json!({"target": "demo/assistant", "priority": "batch", "cost": cost, "labels": {"model": "small"}});
    caller.post("admit", &call(fields)).await.ok();

    let address = &cluster.client_addresses()[0];
    let blocks = GUIDE.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let script = String::from_iter(blocks).replace("localhost:7400", address);
    let script = format!(
        "weir() {{ '{}' \"$@\"; }}\n{script}",
        env!("CARGO_BIN_EXE_weir")
    );
    let dir = tempfile::tempdir().unwrap();
    let mut shell = tokio::process::Command::new("bash");
    shell
        .args(["-ec", &script])
        .env("WEIR_SERVER", address)
        .current_dir(&dir);
    let output = shell.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    for part in ["replayed 1 call over", "900000 -> 1200000", "\"proposed\""] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_returns_replays_nothing_from_before() {
    let (cluster, leader, caller) = at_follower().await;
    replay_five(&caller, 2).await;
    let shard = target(&cluster).await.shard;
    for to in [leader.0 % 3 + 1, leader.0] {
        let transfer = json!({"shard": shard, "to": to});
        let moved =
            async || (caller.operate("POST transfer", &transfer).await.status == 200).then_some(());
        eventually("a transfer", moved).await;
    }
    let answer = caller
        .operate("POST policy/what-if", with_quota(2))
        .await
        .ok();
    assert_eq!(answer["targets"][0]["calls"], 0, "{answer}");
    assert_eq!(replay_five(&caller, 3).await["proposed"]["admitted"], 3);
}
