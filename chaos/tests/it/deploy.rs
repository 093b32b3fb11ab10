//! The samples in `deploy/` are valid.

use std::path::PathBuf;
use weir_node::config::{Config, file_overlay};

fn sample(name: &str) -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/config")).join(name)
}

fn node(name: &str) -> Config {
    let overlay = file_overlay(&sample(name)).unwrap();
    Config::from_overlays([overlay]).unwrap()
}

#[test]
fn the_sample_nodes_form_one_cluster() {
    let first = node("node1.toml");
    for id in 1..=3 {
        let config = node(&format!("node{id}.toml"));
        assert_eq!(config.node.0, id);
        // Only the node number differs.
        assert_eq!(
            Config {
                node: first.node,
                ..config
            },
            first
        );
    }
}

#[test]
fn the_local_sample_nodes_form_one_cluster() {
    let first = node("local/node1.toml");
    for id in 1..=3 {
        let config = node(&format!("local/node{id}.toml"));
        assert_eq!(config.node.0, id);
        assert_eq!(
            config.data_dir,
            PathBuf::from(format!("weir-data/node{id}"))
        );
        assert_eq!(config.listen, config.members[&config.node]);
        // Nothing else differs.
        assert_eq!(
            Config {
                node: first.node,
                data_dir: first.data_dir.clone(),
                listen: first.listen.clone(),
                ..config
            },
            first
        );
    }
}

#[test]
fn the_sample_policies_are_valid() {
    let text = std::fs::read_to_string(sample("policy.toml")).unwrap();
    let targets = weir_policy::parse(&text).unwrap();
    let names: Vec<_> = targets.iter().map(|target| target.name.as_str()).collect();
    assert_eq!(names, ["openai/gpt-5", "payments/charge", "search/answers"]);
    for target in targets {
        weir_proto::convert::policy::read(&target.policy).unwrap();
    }
}

#[test]
fn compose_gives_up_on_a_node_that_keeps_failing() {
    let text = std::fs::read_to_string(sample("../compose.yaml")).unwrap();
    let restarts = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("restart: "));
    assert_eq!(restarts.collect::<Vec<_>>(), ["on-failure:5"]);
}
