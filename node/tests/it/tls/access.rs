//! Certificates and tokens as the credentials of principals.

use super::rig::*;
use crate::command::run;
use weir_client::Client;
use weir_node::exit::Exit;

#[tokio::test]
async fn a_certificate_or_a_token_names_a_principal() {
    let rig = Rig::started(1).await;
    assert_eq!(rig.authority.certs(&["--client", "alice"]).await.0, 0);
    let (ca, server) = (rig.authority.path("ca.crt"), rig.address(1, Port::Client));
    let ctl = async |stem: &str, line: &str, expected: Exit| {
        let (cert, key) = rig.authority.pair(stem);
        let mut words = vec!["ctl", "--server", &server, "--ca", &ca];
        words.extend(["--cert", &cert, "--key", &key]);
        words.extend(line.split(' '));
        let (code, stdout, stderr) = run(&words).await;
        assert_eq!(code, expected as i32, "{line}: {stderr}");
        stdout
    };
    let admin = async |line| ctl("alice", line, Exit::Success).await;
    admin("access set ops --roles cluster-admin --certificates alice").await;
    admin("access enable").await;
    denied(&rig.worker(), "belongs to no principal").await;

    admin("access set fleet --roles client --certificates worker").await;
    admit(&rig.worker()).await.unwrap();
    let token = admin("access token fleet").await;
    let bearer = Client::new(rig.plain().ca(&ca).token(token.trim())).unwrap();
    admit(&bearer).await.unwrap();

    ctl("node-1", "undrain 1", Exit::Success).await;
    ctl("node-1", "access disable", Exit::Denied).await;
}
