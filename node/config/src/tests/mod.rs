use super::*;
use std::collections::BTreeSet;
use std::io::Write;

fn config(file: &str, env: &[(&str, &str)]) -> Result<Config, String> {
    let mut source = tempfile::NamedTempFile::new().unwrap();
    source.write_all(file.as_bytes()).unwrap();
    let path = source.path().display().to_string();
    let read = || {
        let file = file_overlay(source.path())?;
        let env = env_overlay(env.iter().map(|(k, v)| (k.into(), v.into())))?;
        Config::from_overlays([file, env])
    };
    read().map_err(|error| error.to_string().replace(&path, "weir.toml"))
}

const THREE: &str = r#"
[node]
id = 2
[cluster]
shards = 3
[[cluster.member]]
id = 1
client = "127.0.0.1:7400"
peer = "127.0.0.1:7401"
admin = "127.0.0.1:7402"
[[cluster.member]]
id = 2
client = "127.0.0.1:7410"
peer = "127.0.0.1:7411"
admin = "127.0.0.1:7412"
[[cluster.member]]
id = 3
client = "node-3.example:7420"
peer = "node-3.example:7421"
admin = "node-3.example:7422"
"#;

#[test]
fn the_printed_example_is_the_default() {
    assert_eq!(
        config(DEFAULT_CONFIG, &[]).unwrap(),
        Config::from_overlays([]).unwrap()
    );
}

#[test]
fn the_printed_example_shows_every_key() {
    let sections: BTreeMap<String, toml::Table> = toml::from_str(DEFAULT_CONFIG).unwrap();
    // The error for an unknown key lists those that are known.
    let known = |file: &str| -> BTreeSet<String> {
        let error = config(file, &[]).unwrap_err();
        error
            .split('`')
            .skip(3)
            .step_by(2)
            .map(Into::into)
            .collect()
    };
    assert_eq!(known("[x]"), sections.keys().cloned().collect());
    for (section, table) in sections {
        let shown = table.keys().cloned().collect();
        assert_eq!(known(&format!("{section}.x = 1")), shown);
    }
}

#[test]
fn values_pass_through_toml_unchanged() {
    let (id, dir) = (u64::MAX, "a\"'\\\n[log] # b");
    let member = format!("[{{ id = {id}, client = 'a:1', peer = 'a:2', admin = 'a:3' }}]");
    let mut flags = Overlay::default();
    flags.set("a", "cluster.member", member).unwrap();
    flags.set("b", "node.id", id).unwrap();
    flags
        .set("c", "node.data_dir", toml::Value::from(dir))
        .unwrap();
    let config = Config::from_overlays([flags]).unwrap();
    assert_eq!((config.node, config.data_dir), (NodeId(id), dir.into()));
}

#[test]
fn the_defaults_are_those_of_the_parts() {
    let defaults = Config::from_overlays([]).unwrap();
    let timing = Timing::default();
    assert_eq!(defaults.heartbeat_ms, timing.heartbeat_ms);
    assert_eq!(defaults.election_min_ms, timing.election_min_ms);
    assert_eq!(defaults.election_max_ms, timing.election_max_ms);
    assert_eq!(defaults.history, HistoryConfig::default());
    assert_eq!(defaults.replay, ReplayConfig::default());
    assert_eq!(defaults.shards, 16);
    assert_eq!(defaults.listen.client, "127.0.0.1:7400");
}

#[test]
fn every_key_has_an_origin() {
    let (_, provenance) = Config::with_provenance([]).unwrap();
    let sections: BTreeMap<String, toml::Table> = toml::from_str(DEFAULT_CONFIG).unwrap();
    for (section, table) in sections {
        for key in table.keys() {
            assert_eq!(provenance.origins[&*format!("{section}.{key}")], "defaults");
        }
    }
}

#[test]
fn later_sources_win() {
    let env = [
        ("WEIR__NODE__ID", "3"),
        ("WEIR__CLUSTER__NAME", "77"),
        ("WEIR__LISTEN__CLIENT", "127.0.0.1:9000"),
        ("WEIR__LOG__FORMAT", "\"json\""),
        ("WEIR_SERVER", "not ours"),
        ("HOME", "not ours"),
    ];
    let config = config(THREE, &env).unwrap();
    assert_eq!(config.node, NodeId(3));
    assert_eq!(config.cluster, "77");
    assert_eq!(config.shards, 3);
    assert_eq!(config.listen.client, "127.0.0.1:9000");
    assert_eq!(config.listen.peer, "node-3.example:7421");
    assert_eq!(config.log.format, LogFormat::Json);
}

#[test]
fn a_variable_may_hold_the_members() {
    let member = r#"[{ id = 1, client = "a:1", peer = "a:2", admin = "a:3" }]"#;
    let config = config("", &[("WEIR__CLUSTER__MEMBER", member)]).unwrap();
    assert_eq!(config.members.len(), 1);
    assert_eq!(config.listen.client, "a:1");
}

#[test]
fn a_node_that_joins_needs_only_its_id_and_addresses() {
    let file = "cluster.join = ['a:2']\n\
                node = { id = 7, client = 'b:1', peer = 'b:2', admin = 'b:3', zone = 'z', region = 'r', edge = true }";
    let config = config(file, &[]).unwrap();
    assert_eq!(config.listen, config.members[&NodeId(7)]);
    let raft = config.raft();
    assert_eq!((raft.members.len(), raft.join), (1, vec!["a:2".into()]));
    assert_eq!(
        raft.members[&NodeId(7)].to_string(),
        "client b:1, peer b:2, admin b:3, zone z, region r, edge"
    );
}

#[test]
fn a_founder_may_advertise_another_address_than_it_is_listed_with() {
    let config = config(THREE, &[("WEIR__NODE__PEER", "b:2")]).unwrap();
    assert_eq!(config.listen, config.members[&NodeId(2)]);
    assert_eq!(
        [config.listen.client, config.listen.peer],
        ["127.0.0.1:7410", "b:2"]
    );
}

/// A file, variables, and parts of the expected error.
type Mistake = (
    &'static str,
    &'static [(&'static str, &'static str)],
    &'static [&'static str],
);

#[rustfmt::skip]
const MISTAKES: &[Mistake] = &[
    ("[node]\nidd = 1", &[], &["weir.toml: ", "line 2", "unknown field `idd`"]),
    ("[node]\nid = -1", &[], &["weir.toml: ", "line 2", "-1"]),
    ("[nodes]", &[], &["weir.toml: ", "line 1", "unknown field `nodes`"]),
    ("[node", &[], &["weir.toml: ", "line 1"]),
    ("[log]\nformat = \"xml\"", &[], &["weir.toml: ", "line 2", "unknown variant `xml`"]),
    ("[cluster]\nshards = 0", &[], &["cluster.shards: must be 1 to 256, is 0", "weir.toml"]),
    ("[cluster]\nshards = 257", &[], &["cluster.shards: must be 1 to 256, is 257", "weir.toml"]),
    ("[cluster]\nname = \"\"", &[], &["cluster.name: must not be empty"]),
    ("[node]\nid = 9", &[], &["node.id: must be one of the members (1), is 9"]),
    ("node.id = 9\ncluster.join = ['a:1']", &[], &["node.client: must be set, as by --client-address"]),
    ("cluster.join = ['a']", &[], &["cluster.join: must be host:port"]),
    ("node.peer = '0.0.0.0:7401'", &[], &["node.peer: must name one host and port"]),
    ("node.client = '::1:7400'", &[], &["node.client: must be host:port", "needs brackets"]),
    ("node.peer = '[::ffff:0.0.0.0]:7401'", &[], &["node.peer: must name one host and port"]),
    ("node.client = '127.0.0.1:07401'", &[], &["node.client: ", "is used twice"]),
    ("", &[("WEIR__NODE__ADMIN", "10.0.0.256:1")], &["node.admin: must be host:port"]),
    ("cluster.join = ['weir-0..svc:1']", &[], &["cluster.join: must be host:port"]),
    ("[[cluster.member]]\nid = 1\nclient = '[a]:1'\npeer = 'a:2'\nadmin = 'a:3'", &[], &["cluster.member[id=1].client: must be host:port"]),
    ("node.zone = 'a b'", &[], &["node.zone: must be printable ASCII without spaces"]),
    ("node.edge = true", &[], &["node.edge: needs cluster.join"]),
    ("cluster.replicas = 2", &[], &["cluster.replicas: must be 1, 3 or 5, is 2"]),
    ("cluster.feature_level_max = 9", &[], &["cluster.feature_level_max: must be at most"]),
    ("[listen]\nclient = \"7400\"", &[], &["listen.client: must be host:port, is \"7400\""]),
    ("[listen]\nclient = \"a:99999\"", &[], &["listen.client: must be host:port"]),
    ("[listen]\nclient = \"http://a:1\"", &[], &["listen.client: must be host:port"]),
    ("[[cluster.member]]\nid = 1\nclient = \"a:0\"\npeer = \"a:2\"\nadmin = \"a:3\"", &[], &["cluster.member[id=1].client: must name the port, is \"a:0\""]),
    ("[raft]\nheartbeat_ms = 0", &[], &["raft.heartbeat_ms: must be 10 to 10 000, is 0"]),
    ("[raft]\nheartbeat_ms = 300", &[], &["raft.election_min_ms: must be at least twice raft.heartbeat_ms (300), is 400"]),
    ("[raft]\nelection_max_ms = 400", &[], &["raft.election_max_ms: must be above raft.election_min_ms (400), is 400"]),
    ("[history]\nretention_hours = 745", &[], &["history.retention_hours: must be 0 to 744, is 745"]),
    ("[threads]\ncount = 65", &[], &["threads.count: must be 0 to 64, is 65"]),
    ("[threads]\nshards = 64", &[], &["threads.shards: must be 0 to 63, is 64"]),
    ("[threads]\ncount = 4\nshards = 4", &[], &["threads.shards: must be below threads.count (4), so that a thread is left for clients, is 4"]),
    ("[replay]\nmax_mib = 4097", &[], &["replay.max_mib: must be 0 to 4096, is 4097"]),
    ("[history]\nspend_days = 3661", &[], &["history.spend_days: must be 0 to 3660, is 3661"]),
    ("[history]\nspend_max_mib = 0", &[], &["history.spend_max_mib: must be 1 to 65 536, is 0"]),
    ("[history]\nmax_mib = 0", &[], &["history.max_mib: must be 1 to 65 536, is 0"]),
    ("[trace]\notlp_endpoint = \"https://a:4317\"", &[], &["trace.otlp_endpoint: must be http://host:port, for gRPC without TLS, is \"https://a:4317\""]),
    ("[trace]\notlp_endpoint = \"http://a\"", &[], &["trace.otlp_endpoint: must be http://host:port"]),
    ("[trace]\notlp_endpoint = \"http://a/b:1\"", &[], &["trace.otlp_endpoint: must be http://host:port"]),
    ("[trace]\notlp_endpoint = \"http://:1\"", &[], &["trace.otlp_endpoint: must be http://host:port"]),
    ("", &[("WEIR__TRACE__OTLP_ENDPOINT", "a:1")], &["trace.otlp_endpoint: must be http://host:port", "WEIR__TRACE__OTLP_ENDPOINT"]),
    ("[node]\ndata_dir = \"~weir/data\"", &[], &["node.data_dir: must be written out"]),
    ("[log]\nfilter = \"warning\"", &[], &["log.filter: is not a filter: \"warning\"", "error, warn, info"]),
    ("[log]\nfilter = \"a=b=c\"", &[], &["log.filter: is not a filter"]),
    ("", &[("WEIR__NODE__ID", "two")], &["environment variable WEIR__NODE__ID: node.id must be a whole number without quotes, is two"]),
    ("threads.count = \"4\"", &[], &["line 1", "threads.count must be a whole number without quotes"]),
    ("[threads]\ncount = 4.0", &[], &["line 2", "threads.count must be a whole number without quotes"]),
    ("[threads]\ncount = -1", &[], &["line 2", "threads.count must be a whole number that is not negative"]),
    ("[cluster]\nshards = 5_000_000_000", &[], &["line 2", "cluster.shards must be a smaller number"]),
    ("[[cluster.member]]\nid = '1'", &[], &["line 2", "cluster.member.id must be a whole number"]),
    ("[node]\nzone = 1", &[], &["line 2", "node.zone must be text in quotes"]),
    ("[http]\nprepaid = 'true'", &[], &["line 2", "http.prepaid must be true or false"]),
    ("threads = 4", &[], &["line 1", "threads is a section, so set its keys: threads.count, threads.shards"]),
    ("", &[("WEIR__THREADS__COUNT", "\"4\"")], &["threads.count must be a whole number without quotes, is \"4\""]),
    ("", &[("WEIR__THREADS__COUNT", "-1")], &["threads.count must be a whole number that is not negative, is -1"]),
    ("", &[("WEIR__THREADS__COUNT", "a\nb")], &["without quotes, is \"a\\nb\""]),
    ("", &[("WEIR__HTTP__PREPAID", "True")], &["http.prepaid must be true or false", "is True"]),
    ("", &[("WEIR__HTTP__PREPAID", "1")], &["http.prepaid must be true or false", "is 1"]),
    ("", &[("WEIR__HTTP__OUTAGE", "shut")], &["`shut`", "`open` or `closed`"]),
    ("", &[("WEIR__THREADS", "4")], &["for the keys of [threads], set WEIR__THREADS__COUNT, WEIR__THREADS__SHARDS"]),
    ("", &[("WEIR__THREADS_COUNT", "4")], &["for threads.count, set WEIR__THREADS__COUNT"]),
    ("threads.count = 65", &[("WEIR__LOG__FORMAT", "json")], &["is 65 (configured by weir.toml)"]),
    ("threads.count = 2", &[("WEIR__THREADS__COUNT", "65")], &["is 65 (configured by WEIR__THREADS__COUNT)"]),
    ("threads.count = 2", &[("WEIR__THREADS__SHARDS", "2"), ("WEIR__NODE__ZONE", "a")], &["(configured by weir.toml, WEIR__THREADS__SHARDS)"]),
    ("node.zone = 'a'", &[("WEIR__RAFT__HEARTBEAT_MS", "300")], &["is 400 (configured by WEIR__RAFT__HEARTBEAT_MS)"]),
    ("", &[("WEIR__TLS__CA", "ca.crt")], &["tls.cert: must be set", "(configured by WEIR__TLS__CA)"]),
    ("", &[("WEIR__NODE__IDD", "2")], &["variable WEIR__NODE__IDD: ", "unknown field `idd`"]),
    ("", &[("WEIR__NODE", "2")], &["variable WEIR__NODE: must be named WEIR__SECTION__KEY"]),
    ("", &[("WEIR__NODE__A=1\n", "2")], &["must be named WEIR__SECTION__KEY"]),
    ("", &[("WEIR__NODE__ID", "9")], &["node.id: must be one of the members (1), is 9", "WEIR__NODE__ID"]),
];

#[test]
fn the_collector_is_where_the_most_particular_source_says() {
    let general = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://general:1");
    let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:2/");
    let ours = ("WEIR__TRACE__OTLP_ENDPOINT", "http://ours:3");
    let unset = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "");
    let off = ("WEIR__TRACE__OTLP_ENDPOINT", "");
    let tls = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://traces:2");
    let disabled = |value| ("OTEL_SDK_DISABLED", value);
    let file = "[trace]\notlp_endpoint = \"http://file:4\"";
    for (file, env, expected) in [
        ("", &[][..], None),
        (file, &[], Some("http://file:4")),
        (file, &[general], Some(general.1)),
        (file, &[general, traces], Some(traces.1)),
        (file, &[traces, general], Some(traces.1)),
        (file, &[ours, traces, general], Some(ours.1)),
        (file, &[general, unset], Some(general.1)),
        (file, &[unset], Some("http://file:4")),
        (file, &[general, off], None),
        ("", &[general, tls], None),
        (file, &[tls], Some("http://file:4")),
        (file, &[general, disabled("true")], None),
        (file, &[ours, disabled("TRUE")], None),
        (file, &[general, disabled("false")], Some(general.1)),
        (file, &[general, disabled("1")], Some(general.1)),
    ] {
        let endpoint = config(file, env).unwrap().trace.otlp_endpoint;
        assert_eq!(endpoint.as_deref(), expected, "{file} {env:?}");
    }
}

#[test]
fn errors_name_source_and_key() {
    for (file, env, parts) in MISTAKES {
        let error = config(file, env).unwrap_err();
        for part in *parts {
            assert!(
                error.contains(part),
                "{file:?} {env:?}:\n{error}\nlacks {part:?}"
            );
        }
    }
}

#[test]
fn only_a_near_miss_of_a_variable_draws_a_warning() {
    let warnings = |name: &str| {
        let env = env_overlay([(name.into(), "4".into())]).unwrap();
        let (config, provenance) = Config::with_provenance([env]).unwrap();
        assert_eq!(config, Config::from_overlays([]).unwrap(), "{name}");
        provenance.warnings.join("\n")
    };
    for (name, meant) in [
        ("WEIR_THREADS_COUNT", "WEIR__THREADS__COUNT"),
        ("WEIR_THREADS__COUNT", "WEIR__THREADS__COUNT"),
        ("WEIR_THREAD_COUNT", "WEIR__THREADS__COUNT"),
        ("weir__threads__count", "WEIR__THREADS__COUNT"),
        (
            "WEIR_THREADS",
            "WEIR__THREADS__COUNT, WEIR__THREADS__SHARDS",
        ),
        ("WEIR_HTTP_PREPAID", "WEIR__HTTP__PREPAID"),
        ("WEIR_NODE_DATA_DIR", "WEIR__NODE__DATA_DIR"),
    ] {
        let warning = warnings(name);
        assert!(warning.contains(&format!("{name} is not read")), "{name}");
        assert!(warning.ends_with(&format!("set {meant}")), "{warning}");
    }
    let others = "WEIR WEIRD THREADS_COUNT WEIR_NODE_IP WEIR_PORT WEIR_SERVICE_HOST WEIR_SERVICE_PORT_CLIENT \
        WEIR_PORT_7400_TCP_ADDR WEIR_HTTP_PORT WEIR_CLUSTER_SERVICE_HOST WEIR_SERVER WEIR_CA WEIR_CERT WEIR_KEY WEIR_TOKEN \
        WEIR_REGION WEIR_MODE WEIR_PRIORITY WEIR_TARGET WEIR_WAIT_MAX_S";
    for name in others.split(' ') {
        assert_eq!(warnings(name), "");
    }
}

#[test]
fn members_are_checked() {
    let twice = THREE.replace("id = 3", "id = 2");
    assert!(
        config(&twice, &[])
            .unwrap_err()
            .contains("cluster.member.id: 2 is used twice")
    );
    let zero = THREE.replace("id = 3", "id = 0");
    assert!(
        config(&zero, &[])
            .unwrap_err()
            .contains("cluster.member.id: must be at least 1")
    );
    let shared = THREE.replace("node-3.example:7421", "127.0.0.1:7401");
    let error = config(&shared, &[]).unwrap_err();
    assert!(
        error.contains("cluster.member[id=3].peer: \"127.0.0.1:7401\" is used twice"),
        "{error}"
    );
    let (two, _) = THREE.split_once("[[cluster.member]]\nid = 3").unwrap();
    let error = config(two, &[]).unwrap_err();
    assert!(
        error.contains("cluster.member: must be 1, 3 or 5 members, has 2"),
        "{error}"
    );
}

#[test]
fn as_many_shards_are_accepted_as_replication_can_run() {
    let most = weir_raft::limits::SHARDS_MAX;
    let config = |shards| config(&format!("[cluster]\nshards = {shards}"), &[]);
    assert_eq!(config(most).unwrap().shards, most);
    let error = config(most + 1).unwrap_err();
    assert!(error.contains(&format!("must be 1 to {most}")), "{error}");
    let range = format!("founded: 1 to {most}.");
    assert!(DEFAULT_CONFIG.contains(&range), "the example says another");
}

#[test]
fn a_missing_file_is_named() {
    let error = file_overlay(std::path::Path::new("/nowhere/weir.toml"))
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("/nowhere/weir.toml: No such file"),
        "{error}"
    );
}
