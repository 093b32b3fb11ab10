//! `weir certs` renews, and signs with authorities that it has not made.

use super::openssl::*;
use super::rig::Authority;
use crate::command::run;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use weir_tls::{AltName, Issued};

/// Exit code and stderr of `weir certs` in this directory.
async fn certs(ssl: &Openssl, flags: &[&str]) -> (i32, String) {
    let dir = ssl.path("").display().to_string();
    let (code, _, errors) = run(&[&["certs", "--dir", &dir], flags].concat()).await;
    (code, errors)
}

#[tokio::test]
async fn new_keys_are_on_the_curve_with_quick_handshakes() {
    let (ours, ssl) = (Authority::new().await, Openssl::new());
    let (code, said) = ours.certs(&["--node", "1", "--client", "worker"]).await;
    assert_eq!(code, 0, "{said}");
    for file in ["ca.crt", "node-1.crt", "worker.crt"] {
        ssl.write("made.crt", ours.read(file));
        let text = ssl.text("x509 -in made.crt -noout -text");
        assert!(text.contains("prime256v1"), "{text}");
    }
}

#[tokio::test]
async fn a_renewal_keeps_names_lifetime_and_mode_and_says_what_it_drops() {
    let ours = Authority::new().await;
    let issued = |stem| Issued::read(ours.pair(stem).0.as_ref()).unwrap();
    let hosts = |all: &[&str]| Vec::from_iter(all.iter().map(|it| AltName::Host((*it).into())));
    ours.certs(&["--node", "1, 2", "--host", "a.test, ::1", "--days", "30"])
        .await;
    let (before, key) = (ours.read("node-1.crt"), ours.path("node-1.key"));
    fs::set_permissions(&key, Permissions::from_mode(0o640)).unwrap();

    assert_eq!(ours.certs(&["--node", "1,3"]).await.0, 0);
    assert_ne!(ours.read("node-1.crt"), before);
    assert_eq!(
        issued("node-1").names,
        hosts(&["node-1.weir", "a.test", "::1"])
    );
    assert_eq!(issued("node-1").lifetime_s / 86_400, 30);
    assert_eq!(issued("node-3").names, hosts(&["node-3.weir"]));
    assert_eq!(issued("node-3").lifetime_s / 86_400, 365);
    assert_eq!(
        fs::metadata(&key).unwrap().permissions().mode() & 0o777,
        0o640
    );

    let (_, said) = ours.certs(&["--node", "1", "--host", "b.test,::1"]).await;
    assert_eq!(said.matches("dropped").count(), 1, "{said}");
    says(said, "dropped the name \"a.test\"");
    assert_eq!(
        issued("node-1").names,
        hosts(&["node-1.weir", "b.test", "::1"])
    );

    fs::copy(ours.path("node-2.crt"), ours.path("node-1.crt")).unwrap();
    says(
        ours.certs(&["--node", "1"]).await.1,
        "it belonged to node 2",
    );
    assert_eq!(issued("node-1").names, hosts(&["node-1.weir"]));
}

#[tokio::test]
async fn an_existing_authority_signs_whatever_its_key_and_name() {
    let ssl = Openssl::new();
    ssl.run("ecparam -name secp384r1 -genkey -out sec1.key");
    ssl.run("genrsa -traditional -out pkcs1.key 2048");
    ssl.run("genpkey -algorithm ED25519 -out edwards.key");
    ssl.issue("other", "other", AUTHORITY, EXPIRED);
    let names = format!("{CLIENT}\nsubjectAltName=URI:spiffe://team.test/a");
    ssl.issue("worker", "root", &names, "-subj /OU=a/OU=b/CN=worker");
    for stem in ["sec1", "pkcs1", "edwards"] {
        let own = ssl.issue(
            stem,
            "root",
            AUTHORITY,
            "-subj /DC=test/DC=corp/CN=issuing -days 30",
        );
        ssl.write(
            "ca.crt",
            format!("\u{feff}{}{own}", ssl.cat("other.crt").trim_end()),
        );
        ssl.write(
            "ca.key",
            ssl.cat(&format!("{stem}.key")).replace('\n', "\r\n"),
        );
        let (code, said) = certs(&ssl, &["--node", "1", "--client", "worker"]).await;
        assert_eq!(code, 0, "{said}");
        assert!(
            said.contains("the authority expires within 30 days"),
            "{said}"
        );
        ssl.run("verify -CAfile root.crt -untrusted node-1.crt -purpose sslserver node-1.crt");
        ssl.node("root.crt", "node-1.crt", "node-1.key").unwrap();
    }
    let worker =
        ssl.text("x509 -in worker.crt -noout -subject -nameopt RFC2253 -ext subjectAltName");
    assert!(worker.contains("CN=worker,OU=b,OU=a"), "{worker}");
    assert!(worker.contains("URI:spiffe://team.test/a"), "{worker}");
}

#[tokio::test]
async fn nothing_is_issued_that_would_be_refused() {
    let ssl = Openssl::new();
    let constrained = format!("{AUTHORITY}\nnameConstraints=permitted;DNS:weir");
    for (extensions, flags, words) in [
        (constrained.as_str(), "", "client \"admin\" has the name"),
        (CLIENT, "", "not an authority's"),
        (AUTHORITY, EXPIRED, "it has expired"),
    ] {
        ssl.issue("ca", "root", extensions, flags);
        let (code, said) = certs(&ssl, &["--node", "1", "--client", "admin"]).await;
        assert!(code == 1 && said.contains(words), "{code}: {said}");
        assert!(!ssl.path("node-1.crt").exists());
    }
}
