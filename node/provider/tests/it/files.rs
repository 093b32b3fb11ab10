//! The operator's files, and how a label finds its profile.

use crate::Sample;
use crate::responses::meaning;
use std::fs;
use std::path::Path;
use weir_provider::limits::{PROFILE_BYTES_MAX, PROFILES_MAX};
use weir_provider::{ProfileError, Profiles};

const MANUAL: &str = include_str!("../../../../docs/reference/providers.md");

fn with(files: &[(&str, &str)]) -> Result<Profiles, ProfileError> {
    let files = files
        .iter()
        .map(|(name, text)| (name.into(), text.as_bytes().to_vec()));
    Profiles::with_files(&files.collect::<Vec<_>>())
}

fn means(profiles: &Profiles, label: &str, response: &str) -> String {
    meaning(&Sample::of(response).parse(profiles.for_label(Some(label))))
}

#[test]
fn every_file_is_built_in_and_in_the_manual_and_passes_the_checks_of_an_operators() {
    let checked = Profiles::with_dir(Path::new("profiles")).unwrap();
    let built_in = Profiles::built_in();
    assert!(checked.names().eq(built_in.names()));
    for name in built_in.names() {
        assert!(MANUAL.contains(&format!("| `{name}` |")), "{name}");
    }
}

#[test]
fn a_label_is_a_name_or_a_host() {
    let own = [
        (
            "one.toml",
            r#"hosts = ["*.corp", "Mine.openai.azure.com", "api.groq.com"]"#,
        ),
        ("two.toml", r#"hosts = ["llm.corp:8443", "[::1]"]"#),
    ];
    let profiles = with(&own).unwrap();
    for (label, name) in [
        ("anthropic", "anthropic"),
        ("OpenAI", "openai"),
        ("API.openai.com.", "openai"),
        ("api.openai.com:8443", "openai"),
        ("api.openai.com.example.org", "http"),
        ("yours.openai.azure.com", "azure"),
        ("mine.openai.azure.com", "one"),
        ("api.groq.com", "one"),
        ("bedrock-runtime.eu-west-1.amazonaws.com", "bedrock"),
        ("europe-west4-aiplatform.googleapis.com", "gemini"),
        ("llm.corp", "one"),
        ("llm.corp:8443", "two"),
        ("[::1]:8000", "two"),
        ("localhost:8000", "http"),
        ("", "http"),
    ] {
        assert_eq!(profiles.for_label(Some(label)).name(), name, "{label}");
    }
    assert_eq!(profiles.for_label(None).name(), "http");
}

#[test]
fn a_file_changes_the_profile_of_its_name_and_those_that_extend_it() {
    let profiles = with(&[
        (
            "http.toml",
            "[[error]]\nstatus = 420\nverdict = 'throttled'",
        ),
        (
            "groq.toml",
            "extends = 'groq'\n[limit.requests]\nenabled = false",
        ),
        ("bare.toml", "extends = 'nothing'"),
    ])
    .unwrap();
    assert!(means(&profiles, "openai", "status 420").starts_with("Throttled"));
    assert!(means(&profiles, "openai", "status 429").starts_with("Throttled"));
    assert!(means(&profiles, "bare", "status 429").starts_with("Failed"));
    let response = "status 498\nx-ratelimit-limit-requests: 5\nx-ratelimit-limit-tokens: 9";
    let found = means(&profiles, "api.groq.com", response);
    assert!(
        found.starts_with("Overloaded\n9 tokens per 60s (Usual), Bucket, Use\ncounted"),
        "{found}"
    );
}

#[test]
fn the_examples_of_the_manual_do_what_it_says() {
    let examples = MANUAL.split("```toml\n# ").skip(1);
    let examples = examples.map(|it| it.split("```").next().unwrap().split_once('\n').unwrap());
    let profiles = with(&examples.collect::<Vec<_>>()).unwrap();
    let refused = r#"status 400
x-acme-ratelimit-max: 90
x-acme-ratelimit-left: 0
error {"code":"SLOW_DOWN","message":"Quota of 5000 per day is used up"}"#;
    let found = means(&profiles, "api.acme.example", refused);
    let expected = "Exhausted in requests
90 requests per 10s (Usual), Fixed, Use, 0 left
5000 requests per 86400s (Stated), Fixed, Use";
    assert!(found.starts_with(expected), "{found}");
    let served = "status 200\nusage {\"inputTokens\":10,\"outputTokens\":100}";
    assert!(means(&profiles, "bedrock-claude", served).ends_with(" tokens=510"));
}

#[test]
fn a_mistake_is_refused_with_its_place_and_remedy() {
    let cases = include_str!("mistakes.txt").split("\n=== ").skip(1);
    for case in cases {
        let (text, expected) = case.split_once("\n---\n").unwrap();
        let (name, text) = text.split_once('\n').unwrap_or((text, ""));
        let error = with(&[(name, text)]).expect_err(text);
        assert_eq!(error.to_string(), expected.trim());
    }
}

#[test]
fn files_that_contradict_each_other_are_refused() {
    for (one, other, text, problem) in [
        ("a.toml", "A.TOML", ["", ""], "has the same name"),
        (
            "a.toml",
            "b.toml",
            ["hosts = 'x'", "hosts = 'X'"],
            "a.toml lists \"x\" too",
        ),
        (
            "a.toml",
            "b.toml",
            ["extends = 'b'", "extends = 'a'"],
            "in a circle",
        ),
    ] {
        let error = with(&[(one, text[0]), (other, text[1])]).unwrap_err();
        assert!(error.problem.contains(problem), "{error}");
    }
}

#[test]
fn a_folder_may_be_as_editors_leave_it() {
    let dir = tempfile::tempdir().unwrap();
    let put = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
    put(
        "Acme.TOML",
        "\u{feff}# Windows\r\nhosts = 'acme.example'\r\n".as_bytes(),
    );
    for litter in [
        "acme.toml~",
        ".acme.toml.swp",
        "#acme.toml#",
        "._acme.toml",
        "acme.toml.bak",
        "README",
    ] {
        put(litter, b"\xff\0");
    }
    put("readme-api.toml", b"");
    fs::create_dir(dir.path().join("..data")).unwrap();
    let profiles = Profiles::with_dir(dir.path()).unwrap();
    assert!(profiles.get("readme-api").is_some());
    assert_eq!(profiles.for_label(Some("acme.example")).name(), "acme");

    let refused = || Profiles::with_dir(dir.path()).unwrap_err().to_string();
    for (bytes, problem) in [
        (
            &b"\xff\xfeh\0"[..],
            "b.toml: the file is UTF-16; save it as UTF-8",
        ),
        (b"h\0o\0", "b.toml: the file is UTF-16; save it as UTF-8"),
        (
            b"\n# \xe9",
            "b.toml: line 2: not UTF-8; save the file as UTF-8",
        ),
        (
            &[b'#'; PROFILE_BYTES_MAX + 1],
            "b.toml: the file is too long",
        ),
    ] {
        put("b.toml", bytes);
        assert!(refused().contains(problem), "{}", refused());
    }
    fs::create_dir(dir.path().join("more")).unwrap();
    assert!(refused().contains("more: cannot read it: not a file"));
    (0..PROFILES_MAX).for_each(|it| put(&format!("{it}.toml"), b""));
    assert!(refused().contains("too many files"));
    let missing = Profiles::with_dir(&dir.path().join("missing")).unwrap_err();
    assert!(missing.problem.starts_with("cannot read the folder"));
}
