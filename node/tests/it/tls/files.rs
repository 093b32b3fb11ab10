//! Files in the forms that people have them: each is read whole, or refused, or draws a warning.

use super::commands::ends;
use super::openssl::*;
use super::rig::{Port, Rig, eventually};
use proptest::prelude::*;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::process::Command;
use weir_client::{Client, Options};
use weir_node::exit::Exit;
use weir_tls::{Files, Tls};

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn every_block_is_read_however_the_text_was_saved() {
    let ssl = Openssl::new();
    ssl.issue("other", "other", AUTHORITY, "");
    let base64 = |text: &[u8]| {
        ssl.write("plain", text);
        ssl.run("base64 -in plain")
    };
    type Form<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let forms: [(&str, Form<'_>); 14] = [
        ("no final newline", &|it| it.trim_end().into()),
        ("CRLF", &|it| it.replace('\n', "\r\n").into()),
        ("CR", &|it| it.replace('\n', "\r").into()),
        ("BOM", &|it| format!("\u{feff}{it}").into()),
        ("UTF-16LE", &|it| {
            utf16(&format!("\u{feff}{it}"), u16::to_le_bytes)
        }),
        ("UTF-16BE", &|it| utf16(it, u16::to_be_bytes)),
        ("indented", &|it| {
            format!("pem: |\n{it}").replace('\n', "\n \t").into()
        }),
        ("spaces for newlines", &|it| it.replace('\n', " ").into()),
        ("no-break spaces", &|it| it.replace('\n', "\u{a0}\n").into()),
        ("no newlines", &|it| it.replace('\n', "").into()),
        ("JSON", &|it| format!("{it:?}").replace('/', "\\/").into()),
        ("comments", &|it| {
            format!("# Zürich\nBag Attributes\n  localKeyID: 01\n{it}\n").into()
        }),
        ("base64", &|it| base64(it.as_bytes())),
        ("base64 twice", &|it| base64(&base64(it.as_bytes()))),
    ];
    for (name, form) in forms {
        // What is needed comes last.
        let files = ["other.crt root.crt", "node.crt middle.crt", "node.key"];
        let files = files.map(|it| {
            it.split(' ')
                .flat_map(|file| form(&ssl.cat(file)))
                .collect::<Vec<u8>>()
        });
        let tls = ssl
            .load(files, Some(1))
            .unwrap_or_else(|it| panic!("{name}: {it}"));
        assert_eq!(tls.warnings(), [""; 0], "{name}");
    }
    let mut mixed = ssl.cat("other.crt").into_bytes();
    mixed.extend(utf16(&ssl.cat("root.crt"), u16::to_le_bytes));
    let own = ssl.cat("node.crt middle.crt node.key").into_bytes();
    ssl.load([&mixed, &own, &own], Some(1)).unwrap();
}

#[test]
fn the_forms_that_openssl_writes_are_read() {
    let ssl = Openssl::new();
    ssl.run("ecparam -name prime256v1 -genkey -out sec1.key");
    ssl.run("genrsa -traditional -out pkcs1.key 2048");
    ssl.run("genpkey -algorithm ED25519 -out edwards.key");
    ssl.curve("p384", "P-384");
    let der = |stem: &str| ssl.run(&format!("x509 -outform DER -in {stem}.crt"));
    let trusted = ssl.run("x509 -in root.crt -trustout -addtrust serverAuth -setalias ours");
    for stem in ["node", "sec1", "pkcs1", "edwards", "p384"] {
        ssl.issue(stem, "middle", NODE, "");
        ssl.run(&format!("pkcs12 -export -in {stem}.crt -inkey {stem}.key -certfile middle.crt -passout pass: -out p12"));
        let bags = ssl.run("pkcs12 -in p12 -nodes -passin pass:");
        let reversed = ssl
            .cat(&format!("{stem}.key root.crt middle.crt {stem}.crt"))
            .into_bytes();
        let binary_key = ssl.run(&format!("pkey -outform DER -in {stem}.key"));
        for files in [
            [ssl.run("x509 -text -in root.crt"), bags.clone(), bags],
            [trusted.clone(), reversed.clone(), reversed],
            [der("root"), [der(stem), der("middle")].concat(), binary_key],
        ] {
            let tls = ssl
                .load(files, Some(1))
                .unwrap_or_else(|it| panic!("{stem}: {it}"));
            assert_eq!(tls.warnings(), [""; 0], "{stem}");
        }
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn a_file_that_cannot_be_used_is_named_with_its_remedy_to_nodes_and_clients() {
    let ssl = Openssl::new();
    let cat = |names: &str| ssl.cat(names).into_bytes();
    let root = ssl.cat("root.crt");
    let headless = root.split_once('\n').unwrap().1;
    let p12 = ssl.run("pkcs12 -export -in node.crt -inkey node.key -passout pass:secret");
    ssl.curve("p521", "P-521");
    ssl.curve("koblitz", "secp256k1");
    ssl.issue("p521", "p521", AUTHORITY, "");
    let (ca, cert, key) = (0, 1, 2);
    for (file, contents, words) in [
        (ca, Vec::new(), "holds nothing"),
        (ca, b"<html>404</html>".to_vec(), "no line that begins with"),
        (ca, format!("{root}{}", &root[..200]).into(), "cut off or damaged"),
        (ca, format!("{}\n{root}", &root[..200]).into(), "cut off or damaged"),
        (ca, format!("{}{}", &root[..root.len() - 9], &root[200..]).into(), "cut off or damaged"),
        (ca, format!("{root}{headless}").into(), "without a BEGIN line"),
        (ca, [cat("root.crt"), ssl.run("x509 -outform DER -in middle.crt")].concat(), "without a BEGIN line"),
        (ca, format!("# {}", root.replace('\n', "\n# ")).into(), "commented out"),
        (ca, ssl.run("x509 -in root.crt -trustout -addreject serverAuth"), "marked as rejected"),
        (ca, ssl.run("crl2pkcs7 -nocrl -certfile root.crt"), "openssl pkcs7 -print_certs"),
        (ca, cat("p521.crt"), "P-521"),
        (cert, cat("node.key"), "not swapped"),
        (cert, cat("node.csr"), "certificate request"),
        (cert, p12.clone(), "openssl pkcs12 -nodes"),
        (cert, ssl.run("x509 -outform DER -in node.crt")[..200].to_vec(), "cut off or damaged"),
        (key, p12, "openssl pkcs12 -nodes"),
        (key, cat("node.crt"), "not swapped"),
        (key, cat("root.key"), "belongs to another"),
        (key, ssl.run("pkey -pubout -in node.key"), "public key"),
        (key, ssl.run("pkey -aes128 -passout pass:secret -in node.key"), "passphrase"),
        (key, ssl.run("ec -aes128 -passout pass:secret -in node.key"), "passphrase"),
        (key, ssl.run("pkcs8 -topk8 -outform DER -passout pass:secret -in node.key"), "passphrase"),
        (key, ssl.run("ec -param_enc explicit -in node.key"), "explicit parameters"),
        (key, ssl.run("ec -no_public -in node.key"), "includes its uncompressed public key"),
        (key, ssl.run("genrsa 1024"), "2048"),
        (key, cat("p521.key"), "the curve P-521"),
        (key, cat("koblitz.key"), "another kind or curve"),
    ] {
        let mut files = ["root.crt", "node.crt middle.crt", "node.key"].map(cat);
        files[file] = contents;
        let error = ssl.load(files, Some(1)).expect_err(words);
        assert_eq!(error.option, ["ca", "cert", "key"][file], "{error}");
        assert!(error.to_string().contains(words), "{words}: {error}");
        let options = Options::new(["127.0.0.1:1"]).ca(ssl.path("ca"));
        let options = options.cert(ssl.path("cert")).key(ssl.path("key"));
        says(Client::new(options).err().unwrap(), words);
    }
}

#[test]
#[rustfmt::skip]
fn what_is_left_out_draws_a_warning() {
    let ssl = Openssl::new();
    ssl.curve("p521", "P-521");
    ssl.issue("p521", "p521", AUTHORITY, "");
    ssl.issue("old", "old", AUTHORITY, EXPIRED);
    ssl.write(
        "list",
        ssl.run("ca -config ca.cnf -gencrl -crldays 1 -cert root.crt -keyfile root.key"),
    );
    let chain = "node.crt middle.crt";
    for (ca, cert, key, words) in [
        ("root.crt list", chain, "node.key", "revocation list"),
        ("root.crt root.key", chain, "node.key", "ignoring a private key"),
        ("root.crt p521.crt", chain, "node.key", "P-521"),
        ("root.crt old.crt", chain, "node.key", "\"CN=old\" expired on Feb 13"),
        ("root.crt node.crt", chain, "node.key", "not an authority"),
        ("root.crt", "node.csr node.crt middle.crt", "node.key", "(line 1): ignoring a certificate request"),
        ("root.crt", "node.crt middle.crt old.crt", "node.key", "not in the chain"),
        ("root.crt", chain, "root.key node.key", "all private keys but"),
        ("root.crt", chain, "node.key root.crt", "certificates that `cert` lacks"),
    ] {
        let warnings = ssl.node(ca, cert, key).unwrap().warnings();
        assert!(
            matches!(&warnings[..], [only] if only.contains(words)),
            "{words}: {warnings:?}"
        );
    }
}

#[test]
fn no_damage_drops_an_authority_in_silence() {
    let ssl = Openssl::new();
    ssl.issue("other", "other", AUTHORITY, "-days 9");
    let whole = ssl.cat("root.crt other.crt").into_bytes();
    let load = |bytes: &[u8]| {
        Tls::load(Files {
            ca: ssl.write("ca", bytes),
            cert_and_key: None,
            node: None,
        })
    };
    let root_alone = load(ssl.cat("root.crt").as_bytes()).unwrap().ca_until();
    let inserted = prop::sample::select(vec!["", "\n", "-", "#", "\n#", "\\", "=", "é", "\0"]);
    proptest!(|(at in 0..whole.len(), cut in 0..200usize, inserted in inserted)| {
        let mut damaged = whole.clone();
        damaged.splice(at..whole.len().min(at + cut), inserted.bytes());
        if let Ok(tls) = load(&damaged) {
            prop_assert!(tls.ca_until() != root_alone || !tls.warnings().is_empty());
        }
    });
}

#[test]
fn a_key_in_place_of_its_name_is_not_shown() {
    let ssl = Openssl::new();
    for key in [ssl.cat("node.key"), ssl.text("base64 -A -in node.key")] {
        let error = Tls::load(Files {
            ca: ssl.path("root.crt"),
            cert_and_key: Some((ssl.path("node.crt"), key.into())),
            node: None,
        });
        let expected =
            "key \"...\" must be the name of a file, not its contents; write them to a file";
        assert_eq!(error.unwrap_err().to_string(), expected);
    }
}

#[tokio::test]
async fn a_pipe_is_read_once_and_the_files_beside_it_are_reloaded() {
    let ssl = Openssl::new();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer
        .write_all(ssl.cat("node.key node.crt middle.crt").as_bytes())
        .unwrap();
    drop(writer);
    let pipe = format!("/dev/fd/{}", reader.as_raw_fd());
    let files = Files {
        ca: ssl.write("ca", ssl.cat("root.crt")),
        cert_and_key: Some((pipe.clone().into(), pipe.into())),
        node: Some(1),
    };
    Tls::load(files.clone()).unwrap();
    let tls = Tls::load(files).unwrap();
    drop(reader);
    ssl.write("ca", ssl.cat("root.crt middle.crt"));
    reloaded(&tls).await;
}

/// Waits until changed files are in force.
pub(super) async fn reloaded(tls: &Tls) {
    let changes = AtomicUsize::new(0);
    let follow = tls.clone().follow(|| {
        changes.fetch_add(1, Ordering::Relaxed);
    });
    tokio::select! {
        () = follow => unreachable!("it never returns"),
        () = eventually("it reloads", async || changes.load(Ordering::Relaxed) > 0) => {}
    }
}

#[tokio::test]
async fn ctl_reads_pipes_and_standard_input_and_prints_warnings() {
    let rig = Rig::started(1).await;
    for (flags, exit, words) in [
        (
            "--ca <(cat ca.crt) --cert - --key - < <(cat worker.*)",
            Exit::Success,
            "",
        ),
        (
            "--ca - --cert worker.crt --key <(cat worker.key) < ca.crt",
            Exit::Success,
            "",
        ),
        (
            "--ca <(cat ca.crt ca.key) --cert worker.crt --key worker.key",
            Exit::Success,
            "warning: --ca",
        ),
        ("--ca <(echo; head -3 ca.crt)", Exit::Usage, "(line 2)"),
    ] {
        let script = format!(
            "\"$0\" ctl --server {} status {flags}",
            rig.address(1, Port::Client)
        );
        let mut shell = Command::new("bash");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_weir")]);
        ends(shell.current_dir(rig.authority.path("")), exit, words).await;
    }
}
