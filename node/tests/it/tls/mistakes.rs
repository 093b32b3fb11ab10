//! Chains with the usual mistakes, and authorities with constraints: at the start, at a reload and in a handshake.

use super::files::reloaded;
use super::handshake::{HOST, caller};
use super::openssl::*;
use super::rig::{Authority, eventually};
use std::io;
use tokio::net::TcpListener;
use tonic::transport::Endpoint;
use weir_tls::{Caller, CertificateError, Established, Holder, Tls, Untrusted};

/// What `node` makes of `client`, and why that does not trust the node, if it does not.
async fn meet(node: &Tls, client: &Tls) -> (io::Result<(Established, Caller)>, Option<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap()));
    let accept = async { node.accept(listener.accept().await.unwrap().0).await };
    let (accepted, connected) = tokio::join!(accept, client.connect(endpoint.unwrap()));
    let why = connected
        .err()
        .and_then(|it| Untrusted::behind(&it).map(ToString::to_string));
    (accepted, why)
}

/// A client that trusts `root`.
fn client(ssl: &Openssl, cert: &str, key: &str) -> Tls {
    let files = ["root.crt", cert, key].map(|it| ssl.cat(it));
    ssl.load(files, None).unwrap()
}

#[tokio::test]
#[rustfmt::skip]
async fn a_mistake_is_explained_alike_at_the_start_and_to_both_sides() {
    let ssl = Openssl::new();
    let constrained = |names| format!("{AUTHORITY}\nnameConstraints=critical,permitted;{names}");
    ssl.curve("p521", "P-521");
    ssl.issue("p521", "root", AUTHORITY, "");
    ssl.issue("old", "root", AUTHORITY, EXPIRED);
    ssl.issue("leaf", "root", CLIENT, "");
    ssl.issue("last", "root", &format!("{AUTHORITY},pathlen:0"), "");
    ssl.issue("deep", "last", AUTHORITY, "");
    ssl.issue("team", "root", &constrained("DNS:team.test"), "");
    ssl.issue("spiffe", "root", &constrained("URI:team.test"), "");
    ssl.issue("units", "root", &constrained("dirName:unit\n[unit]\nO=Team"), "");
    let node = ssl.node("root.crt", "node.crt middle.crt", "node.key").unwrap();
    let with = |more| format!("{NODE}{more}");
    let early = "-startdate 21000101000000Z -enddate 21010101000000Z";
    for (issuers, extensions, flags, words) in [
        ("middle", with(""), EXPIRED, "expired on Feb 13"),
        ("old", with(""), "", "expired on Feb 13"),
        ("middle", with(""), early, "check the clocks"),
        ("middle", with(""), "-md sha1", "sign it again with SHA-256"),
        ("middle", with("\nextendedKeyUsage=serverAuth"), "", "extended key usage"),
        ("middle", with("\nextendedKeyUsage=clientAuth"), "", "extended key usage"),
        ("middle", AUTHORITY.into(), "", "CA:FALSE"),
        ("leaf", with(""), "", "not an authority's"),
        ("deep last", with(""), "", "pathlen"),
        ("p521", with(""), "", "\"CN=p521\", which has a key on the curve P-521"),
        ("team", with(""), "", "outside its authority's name constraints"),
        ("spiffe", with(",URI:spiffe://team.test/a"), "", "constraints on URIs"),
        ("units", with(""), "", "constraints on directory names"),
    ] {
        ssl.issue("odd", issuers.split(' ').next().unwrap(), &extensions, flags);
        let chain = format!("odd.crt {}.crt", issuers.replace(' ', ".crt "));
        let error = ssl.node("root.crt", &chain, "odd.key").expect_err(words).to_string();
        says(error.split_once("must be").unwrap().1, words);
        let odd = client(&ssl, &chain, "odd.key");
        assert!(odd.warnings().concat().contains(words), "{words}");
        let (connection, caller) = meet(&node, &odd).await.0.unwrap();
        let Caller::Refused(why) = caller else {
            panic!("{words}: {caller:?}")
        };
        says(why, words);
        assert!(connection.claimed().is_some());
        let (accepted, why) = meet(&odd, &node).await;
        says(why.unwrap(), words);
        says(accepted.err().unwrap(), "does not accept this side's certificate");
    }
    let missing = ssl.node("root.crt", "node.crt", "node.key").unwrap_err().to_string();
    assert!(
        missing.contains("the issuer that is missing is \"CN=middle\""),
        "{missing}"
    );
}

#[tokio::test]
async fn another_client_is_told_why_its_certificate_cannot_be_parsed() {
    let (ssl, ours) = (Openssl::new(), Authority::new().await);
    ours.certs(&["--node", "1", "--host", HOST]).await;
    ssl.issue("odd", "root", "1.2.3.4=critical,DER:05:00", "");
    let pair = ["odd.crt", "odd.key"].map(|it| ssl.path(it).display().to_string());
    let Caller::Refused(why) = caller(&ours, pair.into()).await.unwrap() else {
        panic!("it got in")
    };
    says(why, "critical extension");
}

#[tokio::test]
#[rustfmt::skip]
async fn a_client_has_no_name_outside_its_authoritys_constraints() {
    let ssl = Openssl::new();
    let (dns, uri) = ("permitted;DNS:team.test", "permitted;URI:team.test");
    let spiffe = "spiffe://team.test/a";
    for (constraints, subject, more, expected) in [
        (dns, "CN=admin", "", None),
        (dns, "CN=evilteam.test", "", None),
        (dns, "CN=spiffe:\\/\\/other\\/a.team.test", "", None),
        (dns, "O=Team", "URI:admin", None),
        (dns, "CN=A.Team.test", "", Some("A.Team.test")),
        (dns, "CN=admin", "DNS:a.team.test", Some("a.team.test")),
        (dns, "O=Team", "URI:spiffe://team.test/a", Some(spiffe)),
        (uri, "CN=admin", "", None),
        (uri, "CN=spiffe:\\/\\/team.test\\/a", "", Some(spiffe)),
        ("permitted;email:team.test", "CN=ann@other.test", "", None),
        ("permitted;email:team.test", "CN=ann@team.test", "", Some("ann@team.test")),
        ("excluded;DNS:admin", "CN=Admin", "", None),
        ("excluded;DNS:admin", "CN=worker", "", Some("worker")),
        ("permitted;IP:127.0.0.0/255.0.0.0", "CN=worker", "", Some("worker")),
    ] {
        ssl.issue(
            "team",
            "root",
            &format!("{AUTHORITY}\nnameConstraints=critical,{constraints}"),
            "",
        );
        let names = if more.is_empty() {
            String::new()
        } else {
            format!("subjectAltName={more}")
        };
        ssl.issue(
            "odd",
            "team",
            &format!("{CLIENT}\n{names}"),
            &format!("-subj /{subject}"),
        );
        // The constrained authority as an intermediate, and as one that is trusted directly.
        for (ca, chain) in [
            ("root.crt", "odd.crt team.crt"),
            ("root.crt team.crt", "odd.crt"),
        ] {
            let node = ssl.node(ca, "node.crt middle.crt", "node.key").unwrap();
            let caller = meet(&node, &client(&ssl, chain, "odd.key"))
                .await
                .0
                .unwrap()
                .1;
            match (caller, expected) {
                (Caller::Refused(why), None) => says(why, "name constraints"),
                (caller, name) => {
                    let expected = name.map(|it| Caller::Verified(Holder::Client(it.into())));
                    assert_eq!(Some(caller), expected, "{constraints} {subject} {more}");
                }
            }
        }
    }
}

#[test]
fn a_workers_certificate_in_ca_vouches_only_for_itself() {
    let ssl = Openssl::new();
    ssl.issue("worker", "root", CLIENT, "");
    ssl.issue("forged", "worker", NODE, "");
    let error = ssl
        .node("root.crt worker.crt", "forged.crt", "forged.key")
        .unwrap_err();
    assert!(error.to_string().contains("not an authority's"), "{error}");
    ssl.issue("own", "own", NODE, "");
    ssl.node("own.crt", "own.crt", "own.key").unwrap();
}

#[tokio::test]
async fn an_expired_certificate_that_is_not_needed_stops_neither_start_nor_renewal() {
    let ssl = Openssl::new();
    ssl.issue("retired", "retired", AUTHORITY, EXPIRED);
    ssl.write("cross.key", ssl.cat("root.key"));
    ssl.issue(
        "cross",
        "retired",
        AUTHORITY,
        &format!("-subj /CN=root {EXPIRED}"),
    );
    let first = ssl.issue("node", "middle", NODE, "-days 10");
    let tls = ssl
        .node("root.crt", "node.crt middle.crt cross.crt", "node.key")
        .unwrap();
    assert!(tls.warnings().concat().contains("is not needed"));
    let before = tls.cert_until().unwrap();
    assert_eq!(before - tls.cert_overdue_from().unwrap(), 2 * 86_400);
    // The renewal is appended, as `>>` does.
    let renewed = ssl.issue("node", "middle", NODE, "-days 90");
    ssl.write("cert", first + &ssl.cat("middle.crt cross.crt") + &renewed);
    reloaded(&tls).await;
    let after = tls.cert_until().unwrap();
    assert_eq!((after - before) / 86_400, 80);
    assert_eq!(after - tls.cert_overdue_from().unwrap(), 14 * 86_400);
}

#[tokio::test]
async fn only_trusted_clients_count_as_overdue_or_expired() {
    let ssl = Openssl::new();
    ssl.issue("retired", "retired", AUTHORITY, EXPIRED);
    let node = ssl
        .node("root.crt retired.crt", "node.crt middle.crt", "node.key")
        .unwrap();
    assert!(node.ca_overdue_from().unwrap() > node.ca_until());
    ssl.issue(
        "late",
        "root",
        CLIENT,
        "-startdate 20010101000000Z -days 13",
    );
    ssl.issue("fresh", "root", CLIENT, "-days 1");
    let mut open = Vec::new();
    for (stem, overdue) in [("fresh", 0), ("late", 1), ("late", 1)] {
        let client = client(&ssl, &format!("{stem}.crt"), &format!("{stem}.key"));
        open.push(meet(&node, &client).await.0.unwrap());
        assert_eq!(node.overdue_clients(), overdue);
    }
    for overdue in [1, 0] {
        open.pop();
        assert_eq!(node.overdue_clients(), overdue);
    }
    ssl.issue("stranger", "stranger", CLIENT, EXPIRED);
    let stranger = client(&ssl, "stranger.crt", "stranger.key");
    let caller = meet(&node, &stranger).await.0.unwrap().1;
    assert_eq!(caller, Caller::Refused(CertificateError::UnknownAuthority));
}

#[tokio::test]
async fn a_client_keeps_a_working_certificate_but_without_one_reloads_as_it_starts() {
    let ssl = Openssl::new();
    ssl.issue("old", "root", CLIENT, EXPIRED);
    let expired = client(&ssl, "old.crt", "old.key");
    ssl.write("ca", ssl.cat("root.crt middle.crt"));
    reloaded(&expired).await;

    let old = ssl.cat("old.crt");
    ssl.issue("old", "root", CLIENT, "");
    let working = client(&ssl, "old.crt", "old.key");
    ssl.write("cert", old);
    tokio::select! {
        () = working.clone().follow(|| panic!("it took the expired one")) => unreachable!("it never returns"),
        () = eventually("it notices", async || working.is_failing()) => {}
    }
}
