//! What an operator says to `weir server` and `weir restore` takes effect, is refused with the next step, or causes a warning.

use crate::command::{file, run, weir};
use crate::ctl::ctl;
use crate::process::{logs, reports};
use crate::support::{PATIENCE, start};
use rustix::fs::{CWD, Mode, mkfifoat};
use std::path::PathBuf;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use weir_kit::{Addresses, Network, Port, Process, until};
use weir_raft::NodeId;

/// Of a cluster with one node and two shards.
const BACKUP: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../raft/tests/fixtures/backup_v1"
);

/// Data directories and addresses for nodes in processes of their own.
struct Site {
    dir: TempDir,
    network: Network,
}

/// Dropping it kills the process.
struct Node {
    process: Process,
    host: Addresses,
}

impl Site {
    fn new() -> Site {
        Site {
            dir: tempfile::tempdir().unwrap(),
            network: Network::unused(),
        }
    }

    /// Client, peer and admin address.
    fn addresses(&self, host: u64) -> [String; 3] {
        [Port::Client, Port::Peer, Port::Admin].map(|port| self.network.host(host).of(port))
    }

    fn peer(&self, host: u64) -> String {
        self.network.host(host).of(Port::Peer)
    }

    fn data(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// `cluster.member` with these nodes.
    fn list(&self, ids: &[u64]) -> String {
        let entry = |id: &u64| {
            let [client, peer, admin] = self.addresses(*id);
            format!("{{ id = {id}, client = {client:?}, peer = {peer:?}, admin = {admin:?} }}")
        };
        format!(
            "member = [{}]\n",
            Vec::from_iter(ids.iter().map(entry)).join(", ")
        )
    }

    /// A command for a node at the addresses of `host`, with these keys under `[cluster]`.
    fn command(&self, words: &[&str], (id, host): (u64, u64), cluster: &str) -> Command {
        let ([client, peer, admin], data) = (self.addresses(host), self.data(id));
        let config = format!(
            "node = {{ id = {id}, data_dir = {data:?}, client = {client:?}, peer = {peer:?}, admin = {admin:?} }}\n\
             [cluster]\n{cluster}"
        );
        let config = file(self.dir.path(), &format!("{id}.toml"), &config);
        weir(&[words, &["--config", &config]].concat())
    }

    fn start_at(&self, id: u64, host: u64, cluster: &str, flags: &[&str]) -> Node {
        let mut server = self.command(&["server", "--log-format", "text"], (id, host), cluster);
        let log = self.data(id).with_extension("log");
        Node {
            process: Process::start(server.args(flags), &log).unwrap(),
            host: self.network.host(host),
        }
    }

    fn start(&self, id: u64, cluster: &str) -> Node {
        self.start_at(id, id, cluster, &[])
    }

    /// Restores the backup, and returns what went to stderr.
    async fn restore(&self, id: u64, cluster: &str) -> String {
        let mut command = self.command(&["restore", BACKUP], (id, id), cluster);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

impl Node {
    fn log(&self) -> String {
        self.process.output()
    }

    async fn ready(self) -> Node {
        reports(&self.process, self.host, 200, "").await;
        self
    }

    async fn says(&self, part: &str) {
        logs(&self.process, part, 1).await;
    }

    async fn refuses(mut self, part: &str) {
        let code = self.process.exit(PATIENCE).await.unwrap().code();
        let log = self.log();
        assert!(code == Some(2) && log.contains(part), "{code:?}\n{log}");
    }

    async fn kill(mut self) {
        self.process.kill().await.unwrap();
    }
}

fn join(address: &str) -> String {
    format!("join = [{address:?}]\n")
}

#[tokio::test]
async fn a_second_copy_of_a_backup_does_not_start_and_is_told_how_to_join() {
    let site = Site::new();
    let (list, seed) = (site.list(&[1, 2, 3]), join(&site.peer(1)));
    // The one that runs counts, although it was restored last.
    for id in [3, 2, 1] {
        site.restore(id, &list).await;
    }
    let _first = site.start(1, &list).ready().await;
    let remedy = format!(
        "empty this directory and start the node with `--join {}`",
        site.peer(1)
    );
    site.start(2, &seed).refuses(&remedy).await;
    site.start(3, &list).refuses(&remedy).await;
    std::fs::remove_dir_all(site.data(2)).unwrap();
    site.start(2, &seed).ready().await;
}

#[tokio::test]
async fn of_copies_that_start_together_one_stays() {
    let site = Site::new();
    let list = site.list(&[1, 2, 3]);
    for id in 1..=3 {
        site.restore(id, &list).await;
    }
    let mut nodes = Vec::from_iter((1..=3).map(|id| site.start(id, &list)));
    let one_is_left = async || {
        nodes.retain_mut(|node| {
            let has_ended = node.process.check_runs().is_err();
            assert!(
                !has_ended || node.log().contains("Restore on one machine only"),
                "{}",
                node.log()
            );
            !has_ended
        });
        nodes.len() < 2
    };
    assert!(until(PATIENCE, one_is_left).await, "several copies go on");
    nodes.pop().unwrap().ready().await;
}

#[tokio::test]
async fn a_copy_stops_when_the_cluster_that_it_was_to_join_appears() {
    let site = Site::new();
    let seed = join(&site.peer(1));
    site.restore(1, "").await;
    site.restore(2, &seed).await;
    let mut second = site.start(2, &seed).ready().await;
    second
        .says("joins no other, whatever cluster.join says")
        .await;
    let first = site.start(1, "");
    let ended = second.process.exit(PATIENCE).await.unwrap();
    assert_eq!(ended.code(), Some(70), "{}", second.log());
    first.ready().await;
}

#[tokio::test]
async fn a_restore_names_what_it_does_not_take_over() {
    let site = Site::new();
    assert_eq!(site.restore(1, "").await, "");
    let keys = format!(
        "name = 'west'\nshards = 8\nreplicas = 5\n{}",
        site.list(&[1, 2])
    );
    let said = site
        .restore(2, &format!("{keys}{}", join(&site.peer(1))))
        .await;
    let node = site.start(2, &keys);
    assert!(said.contains("cluster.join is not used"), "{said}");
    for part in [
        "cluster.name is",
        "keeps the 2 shards",
        "placement set --replicas 5",
    ] {
        assert!(said.contains(part), "{said}");
        node.says(part).await;
    }
    let mut trial = site.command(&["restore", BACKUP, "--dry-run"], (1, 1), "");
    let trial = trial.output().await.unwrap();
    let said = String::from_utf8(trial.stderr).unwrap();
    assert!(
        trial.status.success() && said.contains("would fail"),
        "{said}"
    );
}

#[tokio::test]
async fn rules_for_founding_do_not_hold_for_a_member() {
    let site = Site::new();
    let [alone, both] = [&[1][..], &[1, 2]].map(|ids| format!("shards = 1\n{}", site.list(ids)));
    site.start(1, &both)
        .refuses("start any other node with --join")
        .await;
    let first = site.start(1, &alone).ready().await;
    let second = site
        .start(2, &format!("{both}{}", join(&site.peer(1))))
        .ready()
        .await;
    first.kill().await;
    second.kill().await;
    // One has a list of two now, and the other has neither a list nor a seed.
    let (first, second) = (site.start(1, &both), site.start(2, ""));
    let _both = (first.ready().await, second.ready().await);
}

#[tokio::test]
async fn a_member_that_is_told_to_join_another_cluster_says_that_it_stays() {
    let site = Site::new();
    let alone = |id| format!("shards = 1\n{}", site.list(&[id]));
    let (_first, second) = (
        site.start(1, &alone(1)).ready().await,
        site.start(2, &alone(2)),
    );
    second.ready().await.kill().await;
    let second = site.start(2, &join(&site.peer(1)));
    second.says("which belongs to cluster").await;
    second.ready().await;
}

#[tokio::test]
async fn a_refused_join_names_the_next_step() {
    let site = Site::new();
    let _first = site
        .start(1, &format!("shards = 1\n{}", site.list(&[1])))
        .ready()
        .await;
    let seed = join(&site.peer(1));
    site.start(2, &join(&site.peer(2)))
        .refuses("leave out --join")
        .await;
    let older = format!("{seed}feature_level_max = 2");
    site.start(2, &older)
        .refuses("leave out cluster.feature_level_max")
        .await;
    let edge = site.start_at(2, 2, &seed, &["--edge"]);
    edge.ready().await.kill().await;
    site.start_at(3, 2, &seed, &[])
        .refuses("`weir ctl member replace 2 3`")
        .await;
}

#[tokio::test]
async fn a_cluster_lets_in_no_node_that_cannot_be_dialled() {
    let mut cluster = start(1).await;
    for address in [
        "::1:7400",
        "0.0.0.0:7400",
        "[::]:7400",
        "[fe80::1]:7400",
        "10.0.1:7400",
    ] {
        // As an older program would apply.
        let joined =
            cluster.add(|it| it.members.get_mut(&it.node).unwrap().client = address.into());
        let refusal = joined.await.unwrap_err().to_string();
        assert!(refusal.contains("--client-address"), "{refusal}");
    }
}

#[tokio::test]
async fn an_upgrade_that_a_dead_node_holds_up_names_the_command_that_goes_on_without_it() {
    let options = weir_node::dev::ClusterOptions {
        nodes: 3,
        ..crate::support::options()
    };
    let held = |it: &mut weir_node::config::Config| {
        it.membership.feature_level_max = Some(weir_raft::FeatureLevel(3));
    };
    let mut cluster = weir_node::dev::Cluster::start_with(options, held)
        .await
        .unwrap();
    cluster.ready(PATIENCE).await.unwrap();
    cluster.kill(NodeId(3)).await.unwrap();
    let is_refused = async || {
        let (code, _, stderr) = ctl(&cluster, &["upgrade", "--yes"]).await;
        code == 1 && stderr.contains("`weir ctl upgrade --lost 3`")
    };
    assert!(until(PATIENCE, is_refused).await, "it never names --lost");
}

#[tokio::test]
async fn an_upgrade_that_is_done_already_does_not_pretend_to_remove_a_lost_node() {
    let mut cluster = start(3).await;
    cluster.kill(NodeId(3)).await.unwrap();
    let is_refused = async || {
        let (code, _, stderr) = ctl(&cluster, &["upgrade", "--lost", "3", "--yes"]).await;
        code == 1 && stderr.contains("`weir ctl member remove 3`")
    };
    assert!(until(PATIENCE, is_refused).await, "it is never refused");
}

/// Exit code and stderr of a restore into `site` that gets these bytes on its standard input.
async fn restore_piped(site: &Site, name: &str, bytes: &[u8]) -> (i32, String) {
    let mut command = site.command(&["restore", name], (1, 1), "");
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    // It may stop reading early.
    drop(child.stdin.take().unwrap().write_all(bytes).await);
    let output = child.wait_with_output().await.unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[tokio::test]
async fn a_backup_is_restored_from_a_pipe_only_if_it_is_whole() {
    let (site, whole) = (Site::new(), std::fs::read(BACKUP).unwrap());
    for (bytes, part) in [
        (&whole[..0], "standard input: is empty"),
        (
            &whole[..whole.len() - 1],
            "standard input: not a whole backup",
        ),
        (&whole.repeat(2), "bytes follow its last shard"),
        (&[0x1f; 100], "zcat"),
    ] {
        let (code, stderr) = restore_piped(&site, "-", bytes).await;
        assert!(code == 2 && stderr.contains(part), "{code}: {stderr}");
        assert!(!site.data(1).exists());
    }
    for name in ["-", "/dev/stdin", "/dev/fd/0"] {
        assert_eq!(restore_piped(&site, name, &whole).await, (0, String::new()));
        assert!(site.data(1).join("identity").exists());
        std::fs::remove_dir_all(site.data(1)).unwrap();
    }
    let fifo = site.dir.path().join("fifo");
    mkfifoat(CWD, &fifo, Mode::RWXU).unwrap();
    let name = fifo.to_str().unwrap().to_owned();
    let writer = std::thread::spawn(move || std::fs::write(fifo, whole));
    assert_eq!(restore_piped(&site, &name, b"").await, (0, String::new()));
    writer.join().unwrap().unwrap();

    let (code, _, stderr) = run(&["restore", "/dev/zero", "--dry-run"]).await;
    assert!(code == 2 && stderr.contains("not a backup"), "{stderr}");
}
