//! `weir certs`, and certificates in `weir server` and `weir ctl`.

use super::rig::*;
use crate::command::weir;
use crate::support::{PATIENCE, TARGET};
use std::os::unix::fs::PermissionsExt;
use tokio::process::Command;
use weir_node::exit::Exit;

pub(super) async fn ends(command: &mut Command, exit: Exit, reason: &str) {
    let output = tokio::time::timeout(PATIENCE, command.output()).await;
    let output = output.unwrap().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(exit as i32), "{errors}");
    assert!(errors.contains(reason), "{reason}: {errors}");
}

#[tokio::test]
async fn certs_keeps_its_authority_and_hides_keys() {
    let authority = Authority::new().await;
    let before = authority.read("ca.crt");
    for key in ["ca.key", "node-1.key", "worker.key"] {
        let permissions = std::fs::metadata(authority.path(key))
            .unwrap()
            .permissions();
        assert_eq!(permissions.mode() & 0o777, 0o600);
    }
    for flag in [
        "--client=ca",
        "--client=a/b",
        "--client=node-1",
        "--node=0",
        "--days=0",
        "--host=node-2.weir",
        "--host=a:1",
    ] {
        assert_eq!(authority.certs(&["--node=1", flag]).await.0, 2, "{flag}");
    }
    std::fs::copy(authority.path("worker.key"), authority.path("ca.key")).unwrap();
    assert!(
        authority
            .certs(&["--node=1"])
            .await
            .1
            .contains("the key of")
    );
    std::fs::remove_file(authority.path("ca.key")).unwrap();
    assert!(authority.certs(&["--node=1"]).await.1.contains("ca.key"));
    assert_eq!(authority.read("ca.crt"), before);
}

#[tokio::test]
async fn a_node_starts_only_with_its_own_certificate() {
    let (rig, foreign) = (Rig::new(1).await, Authority::new().await);
    let ours = &rig.authority;
    let (cert, key) = ours.pair("node-1");
    let installed = rig.cluster.credentials_of(1).cert;
    let swapped = format!("tls.cert {installed:?} must be a PEM file");
    for (pair, reason) in [
        (
            ours.pair("node-2"),
            "node 2, and lacks the DNS name node-1.weir",
        ),
        (ours.pair("worker"), "belongs to client \"worker\""),
        (foreign.pair("node-1"), "not signed by a trusted authority"),
        ((key, cert), &swapped),
    ] {
        rig.install(1, &[ours], pair);
        ends(&mut rig.command(1, Some("require")), Exit::Usage, reason).await;
    }
    ends(
        rig.command(1, None).env("WEIR__TLS__CA", "ca"),
        Exit::Usage,
        "tls.cert: must be set",
    )
    .await;
}

#[tokio::test]
async fn only_required_tls_replaces_the_flag_insecure() {
    let rig = Rig::new(1).await;
    // A port that is taken, so that the node tries to listen beyond loopback, but does not.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("0.0.0.0:{}", taken.local_addr().unwrap().port());
    for (mode, exit, reason) in [
        ("allow", Exit::Usage, "--insecure"),
        ("prefer", Exit::Usage, "--insecure"),
        ("require", Exit::Failed, "in use"),
    ] {
        let mut server = rig.command(1, Some(mode));
        ends(server.env("WEIR__LISTEN__CLIENT", &address), exit, reason).await;
    }
}

#[tokio::test]
async fn ctl_takes_credentials_from_flags_and_variables() {
    let rig = Rig::started(1).await;
    let ctl = || weir(&["ctl", "--server", &rig.address(1, Port::Client)]);
    let (ca, (cert, key)) = (rig.authority.path("ca.crt"), rig.authority.pair("worker"));
    let variables = [("WEIR_CA", &ca), ("WEIR_CERT", &cert), ("WEIR_KEY", &key)];
    for command in [&["status"][..], &["admit", TARGET], &["undrain", "1"]] {
        ends(ctl().args(command).envs(variables), Exit::Success, "").await;
        ends(ctl().args(command), Exit::Denied, "requires TLS").await;
    }
    for (flags, exit, reason) in [
        (["--ca", &ca], Exit::Denied, "certificate"),
        (["--ca", &key], Exit::Usage, "--ca must be a PEM file"),
        (["--cert", &cert], Exit::Usage, "--key must be given"),
        (["--token-file", "missing"], Exit::Usage, "--token-file: "),
    ] {
        ends(ctl().arg("status").args(flags), exit, reason).await;
    }
}
