//! What flags make of a data directory, without any process.

use super::dir::{FIRST_KEY, GATEWAY_FILE, NODE_FILE};
use super::upstream::{Api, Upstream};
use super::{Failure, Machine, MachineArgs, prepare};
use clap::Parser as _;
use std::path::Path;
use weir_node::exit::Exit;

#[derive(clap::Parser)]
struct Line {
    #[command(flatten)]
    args: MachineArgs,
}

fn start(data: &Path, flags: &[&str]) -> Result<Machine, Failure> {
    let first = ["gateway", "--data", data.to_str().unwrap()];
    let line = Line::try_parse_from([&first[..], flags].concat()).unwrap();
    prepare(&line.args, false).map(|(machine, _)| machine)
}

fn refusal(data: &Path, flags: &[&str]) -> String {
    let failure = start(data, flags).err().expect("a refusal");
    assert_eq!(failure.exit, Exit::Usage, "{}", failure.message);
    failure.message
}

#[test]
fn a_url_is_read_as_people_have_it() {
    #[rustfmt::skip]
    let cases = [
        ("https://api.openai.com", Api::Openai, "/v1"),
        ("https://api.openai.com/v1/chat/completions/", Api::Openai, "/v1"),
        ("https://api.anthropic.com/v1", Api::Anthropic, ""),
        ("https://api.anthropic.com/v1/messages", Api::Anthropic, ""),
        ("https://a.openai.azure.com/", Api::Azure, "/openai"),
        ("https://a.openai.azure.com/openai/deployments/m/chat/completions", Api::Azure, "/openai"),
        ("https://a.openai.azure.com/openai/v1/", Api::Openai, "/openai/v1"),
        ("https://generativelanguage.googleapis.com/v1beta", Api::Gemini, ""),
        ("https://generativelanguage.googleapis.com/v1beta/openai/", Api::Openai, "/v1beta/openai"),
        ("https://bedrock-runtime.us-east-1.amazonaws.com", Api::Bedrock, ""),
        ("https://api.groq.com", Api::Openai, "/openai/v1"),
        ("http://anthropic:8000/v1", Api::Openai, "/v1"),
        ("http://[::1]:8000", Api::Openai, ""),
    ];
    for (given, api, path) in cases {
        let origin = Vec::from_iter(given.split('/').take(3)).join("/");
        let read = Upstream::read(given, None).unwrap();
        assert_eq!((read.api, read.url), (api, origin + path), "{given}");
    }
}

#[test]
fn wrong_flags_are_refused_with_the_remedy_and_without_the_key() {
    let dir = tempfile::tempdir().unwrap();
    let (data, local) = (dir.path().join("data"), "--upstream=http://127.0.0.1:1/v1");
    #[rustfmt::skip]
    let cases: [(&[&str], &str); 10] = [
        (&[], "add --upstream URL"),
        (&[local, "--key-env=sk-proj-SECRET"], "the name of a variable"),
        (&[local, "--key-env=gsk_SECRETabc"], "the name of a variable"),
        (&[local, "--key-env=AKIASECRET"], "the name of a variable"),
        (&[local, "--key-env=NOT_SET_HERE"], "NOT_SET_HERE is not set"),
        (&[local, "--key-file=sk-SECRET"], "and not the key"),
        (&["--upstream=https://a.example/v1?key=SECRET"], "--key-env or --key-file"),
        (&["--upstream=sk-SECRET"], "begins with https://"),
        (&["--upstream=https://api.openai.com/v1"], "needs a key"),
        (&[local, "--listen=0.0.0.0:7600"], "--tls-cert"),
    ];
    for (flags, remedy) in cases {
        let message = refusal(&data, flags);
        assert!(
            message.contains(remedy) && !message.contains("SECRET"),
            "{flags:?}: {message}"
        );
        assert!(!data.join(GATEWAY_FILE).exists(), "{flags:?}");
    }
}

#[test]
fn flags_change_the_files_until_the_user_has_edited_them() {
    let dir = tempfile::tempdir().unwrap();
    let (data, key) = (dir.path().join("it's \"data\""), dir.path().join("key"));
    std::fs::write(&key, "sk-provider").unwrap();
    let text = |name: &str| std::fs::read_to_string(data.join(name)).unwrap();
    let key_file = format!("--key-file={}", key.display());
    let first = start(&data, &["--upstream=https://api.anthropic.com", &key_file]).unwrap();
    assert_eq!(first.gateway.listen.to_string(), "127.0.0.1:7600");
    drop(first);

    let machine = start(&data, &["--listen=8600", "--node-port=8400"]).unwrap();
    assert_eq!(machine.gateway.listen.to_string(), "127.0.0.1:8600");
    assert_eq!(machine.gateway.cluster.servers, ["127.0.0.1:8400"]);
    assert_eq!(machine.node.listen.peer, "127.0.0.1:8401");
    assert_eq!(machine.gateway.routes[0].prefix, "/anthropic");
    assert!(text(GATEWAY_FILE).contains("key_file"));
    drop(machine);

    let machine = start(&data, &["--upstream=http://127.0.0.1:1/v1"]).unwrap();
    assert_eq!(machine.gateway.routes.len(), 2, "another API is added");
    assert_eq!(
        text(GATEWAY_FILE).matches("key_file").count(),
        1,
        "another host does not get the key"
    );
    drop(machine);
    start(&data, &["--upstream=http://127.0.0.1:2", "--api=anthropic"]).unwrap();
    assert!(
        !text(GATEWAY_FILE).contains("key_file"),
        "the same API is replaced"
    );

    let edited = text(GATEWAY_FILE) + "# mine\n";
    std::fs::write(data.join(GATEWAY_FILE), &edited).unwrap();
    start(
        &data,
        &["--upstream=http://127.0.0.1:1/v1/", "--listen=8600"],
    )
    .unwrap();
    let node_file = text(NODE_FILE);
    let message = refusal(&data, &["--node-port=9400"]);
    assert!(message.contains("set cluster.servers there"), "{message}");
    assert_eq!((text(GATEWAY_FILE), text(NODE_FILE)), (edited, node_file));
}

#[test]
fn each_upstream_gets_its_own_route_and_only_its_own_key() {
    let dir = tempfile::tempdir().unwrap();
    let (data, key) = (dir.path().join("data"), dir.path().join("key"));
    std::fs::write(&key, "sk-provider").unwrap();
    let key_file = format!("--key-file={}", key.display());
    let mut flags = vec![
        "--upstream=http://127.0.0.1:1/v1",
        "--upstream=https://api.groq.com",
        &key_file,
    ];
    assert!(refusal(&data, &flags).contains("once for each --upstream"));
    flags.insert(1, "--key-file=none");
    let text = || std::fs::read_to_string(data.join(GATEWAY_FILE)).unwrap();
    drop(start(&data, &flags).unwrap());
    let first = text();
    let (own, second) = first.split_once("/openai-2/v1").unwrap();
    assert!(
        !own.contains("key_file") && second.contains("key_file"),
        "{first}"
    );
    drop(start(&data, &["--upstream=https://api.groq.com"]).unwrap());
    assert_eq!(text(), first);
    assert!(refusal(&data, &[&key_file]).contains("several upstreams"));
}

#[test]
fn a_node_runs_only_on_the_data_of_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    let machine = start(&old, &["--upstream=http://127.0.0.1:1/v1"]).unwrap();
    machine.dir.set_founded().unwrap();
    drop(machine);
    assert!(refusal(&old, &[]).contains("is missing"));

    std::fs::create_dir_all(old.join("node/history")).unwrap();
    std::fs::rename(&old, &new).unwrap();
    let machine = start(&new, &[]).unwrap();
    assert_eq!(
        machine.node.data_dir,
        new.canonicalize().unwrap().join("node")
    );
}

#[test]
fn the_node_of_an_existing_cluster_is_not_taken_over() {
    let dir = tempfile::tempdir().unwrap();
    let (data, local) = (dir.path(), ["--upstream=http://127.0.0.1:1/v1"]);
    drop(start(data, &local).unwrap());
    let edited = std::fs::read_to_string(data.join(NODE_FILE)).unwrap() + "# mine\n";
    std::fs::write(data.join(NODE_FILE), edited).unwrap();
    std::fs::create_dir_all(data.join("node/history")).unwrap();
    // A first start that was interrupted goes on.
    drop(start(data, &local).unwrap());

    std::fs::remove_file(data.join(GATEWAY_FILE)).unwrap();
    assert!(refusal(data, &local).contains("exists already"));
    assert!(!data.join(GATEWAY_FILE).exists());
}

#[test]
fn the_first_key_is_not_taken_for_that_of_the_provider() {
    let dir = tempfile::tempdir().unwrap();
    let machine = start(dir.path(), &["--upstream=http://127.0.0.1:1/v1"]).unwrap();
    let own = machine.dir.token(FIRST_KEY).unwrap().unwrap();
    let check = |value: &str| machine.dir.check_provider_key("OPENAI_API_KEY", value);
    assert!(check("sk-provider").is_ok());
    assert!(!check(&own).unwrap_err().message.contains(&own));
}
