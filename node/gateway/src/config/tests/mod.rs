//! Files as data, each with what it must be told.

mod routing;

use super::*;
use http::Method;
use weir_client::wire;

/// No message may have this, in any case.
const HUSH: &str = "hush";
const ROUTE: &str = "[[route]]\napi = 'openai'\ntarget = 'llm'\nupstreams = ['a']";
const UPSTREAM: &str = "[[upstream]]\nname = 'a'\nurl = 'http://127.0.0.1:1/v1'";
/// A certificate that only has to be well-formed.
const AUTHORITY: &str = include_str!("authority.pem");

/// Reads a file beside which there are keys and authorities. Nothing is dialled.
fn parse(text: &str, insecure: bool) -> Result<Config, ConfigError> {
    let dir = tempfile::tempdir().unwrap();
    for folder in ["secrets", "apis"] {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
    }
    let (seal, api) = (HUSH.repeat(8), include_str!("fixtures/api_v1_2.toml"));
    let aws = "[default]\naws_access_key_id=hush\naws_secret_access_key=hush";
    #[rustfmt::skip]
    let files = [
        ("secrets/reserved", "hush\n"), ("gateway.token", "hush"), ("empty", ""), ("aws", aws), ("ca.pem", AUTHORITY),
        ("secrets/seal", seal.as_str()), ("apis/openai.toml", api),
    ];
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    // The machine may have no authorities of its own.
    let with_ca = |line: &str| match line.contains("https://") && line.starts_with("url") {
        true => format!("{line}\nca = 'ca.pem'\n"),
        false => format!("{line}\n"),
    };
    let text = String::from_iter(text.lines().map(with_ca));
    let mut variables = vec![("OPENAI_API_KEY".into(), "hush".into())];
    if text.contains("# with a proxy") {
        variables.push(("HTTPS_PROXY".into(), "http://me:hush@p.test".into()));
    }
    Config::parse_with(&text, &dir.path().join("g.toml"), insecure, &variables)
}

/// A file with lines at its top, in its route and in its upstream. They replace those with the same keys.
fn file(top: &str, route: &str, upstream: &str) -> String {
    let merge = |base: &str, more: &str| {
        let own = more.split("[[").next().unwrap();
        let is_replaced = |line: &&str| {
            let key = line.split_once(" = ").map(|it| it.0);
            key.is_some_and(|key| own.lines().any(|it| it.starts_with(&format!("{key} ="))))
        };
        let kept = Vec::from_iter(base.lines().filter(|it| !is_replaced(it)));
        format!("{}\n{more}", kept.join("\n"))
    };
    [top, &merge(ROUTE, route), &merge(UPSTREAM, upstream)].join("\n")
}

#[test]
fn the_tables_of_a_file_are_bounded() {
    let told = |tables: usize| {
        let text = format!("x = [{}]", "{ }, ".repeat(tables));
        parse(&text, false).unwrap_err().to_string()
    };
    assert!(told(99_999).contains("x: there is no such key"));
    assert!(told(100_000).contains("at most 100000 dots and opening brackets"));
}

#[test]
fn each_mistake_has_its_place_and_its_remedy_and_shows_no_secret() {
    let mut count = 0;
    for case in include_str!("mistakes.txt").lines().skip(1) {
        let parts = case.split(" | ").map(|it| it.trim().replace("\\n", "\n"));
        let parts = Vec::from_iter(parts.map(|it| if it == "-" { String::new() } else { it }));
        let [kind, top, route, upstream, expected] = &parts[..] else {
            assert!(case.is_empty() || case.starts_with('#'), "{case}");
            continue;
        };
        let read = parse(&file(top, route, upstream), false);
        let read = read.and_then(|it| it.cluster.options().map(|_| it));
        let (found, told) = match &read {
            Ok(config) if config.warnings.is_empty() => ("fine", String::new()),
            Ok(config) => ("warning", config.warnings.join("\n")),
            Err(error) => ("error", error.to_string()),
        };
        assert!(
            found == kind && told.contains(expected),
            "{case}\n{found}: {told}"
        );
        assert!(told.is_empty() || told.contains("g.toml: "), "{told}");
        let printed = format!("{read:?}").to_lowercase();
        assert!(!printed.contains(HUSH), "{case}\n{printed}");
        count += 1;
    }
    assert!(count > 80);
}

const TWO_UPSTREAMS: &str = r#"listen = "0.0.0.0:7600"
wait_max = "20s"
cluster = { servers = ["weir-1:7400", "weir-2:7400"], token_file = "gateway.token", mode = "open" }

[[route]]
prefix = "/openai/v1"
api = "openai"
target = "llm"
upstreams = ["reserved", "on-demand"]
stateful = ["on-demand"]

[[upstream]]
name = "reserved"
url = "https://example.openai.azure.com/openai/v1"
key_file = "secrets/reserved"
key_header = "api-key"
models = { "gpt-5" = "gpt-5-ptu", "o3" = "o3" }
"#;

#[test]
fn a_model_goes_to_the_upstream_that_lists_it() {
    let second = "[[upstream]]\nname = 'on-demand'\nurl = 'http://[::1]:1/v1'";
    for (more, others, warnings) in [(second, "on-demand", 0), ("", "reserved", 2)] {
        let config = parse(&format!("{TWO_UPSTREAMS}{more}"), true).unwrap();
        let route = &config.routes[0];
        let of = |model| {
            route
                .upstream_for(model)
                .map(|it| (it.0.name.as_str(), it.1))
        };
        assert_eq!(of(Some("gpt-5")), Some(("reserved", Some("gpt-5-ptu"))));
        assert_eq!(of(Some("o3")), Some(("reserved", None)));
        assert_eq!([of(Some("other")), of(None)], [Some((others, None)); 2]);
        assert_eq!(Vec::from_iter(route.models()), ["gpt-5", "o3"]);
        assert_eq!(config.warnings.len(), warnings, "{:?}", config.warnings);
        assert_eq!(config.wait_max, Duration::from_secs(20));
    }
    let config = parse(&format!("{TWO_UPSTREAMS}{second}\nmodels = ['m']"), true).unwrap();
    assert!(config.routes[0].upstream_for(Some("other")).is_none());
}

#[test]
fn the_label_provider_leads_a_node_to_the_right_profile() {
    #[rustfmt::skip]
    let cases = [
        ("openai", "url = 'https://X.openai.azure.com:443/openai/v1'", "x.openai.azure.com", "azure"),
        ("openai", "url = 'https://api.openai.com/v1'", "openai", "openai"),
        ("openai", "url = 'https://llm.test/v1'", "a", "http"),
        ("openai", "url = 'https://llm.test/v1'\nprovider = 'groq'", "groq", "groq"),
        ("anthropic", "url = 'https://api.anthropic.com'", "anthropic", "anthropic"),
        ("anthropic", "url = 'https://llm.test'", "anthropic", "anthropic"),
        ("azure", "url = 'https://llm.test/openai'", "azure", "azure"),
        ("bedrock", "url = 'https://bedrock-runtime.eu-west-1.amazonaws.com'", "bedrock-runtime.eu-west-1.amazonaws.com", "bedrock"),
    ];
    for (api, lines, label, profile) in cases {
        let config = parse(&file("", &format!("api = '{api}'"), lines), false).unwrap();
        assert_eq!(config.routes[0].upstreams[0].provider, label);
        let profiles = weir_provider::Profiles::built_in();
        assert_eq!(profiles.for_label(Some(label)).name(), profile);
    }
}

#[test]
fn allow_matches_methods_and_segments() {
    let allow = "allow = ['post /files', 'GET files/*', 'DELETE a/*/b', 'background']";
    let config = parse(&file("", allow, ""), false).unwrap();
    #[rustfmt::skip]
    let cases = [
        (Method::POST, "files", true), (Method::POST, "files/x", false), (Method::POST, "filesx", false),
        (Method::GET, "files", false), (Method::GET, "files/", false), (Method::GET, "files/x/content", true),
        (Method::DELETE, "a/x/b", true), (Method::DELETE, "a//b", false), (Method::DELETE, "a/x/y/b", false),
    ];
    let route = &config.routes[0];
    for (method, path, expected) in cases {
        assert_eq!(
            route.allows_path(&method, path),
            expected,
            "{method} {path}"
        );
    }
    assert!(route.allows_field("background") && !route.allows_field("conversation"));
}

#[test]
fn only_some_changes_need_a_restart() {
    let read = |top| parse(&file(top, "", ""), false).unwrap();
    let old = read("cluster.mode = 'closed'");
    let new = read("wait_max = '1s'\n\n[cluster]\nmode = 'closed'\n[limits]\nbody_max = '2 MiB'");
    assert_eq!(
        (old.needs_restart(&new), new.bounds.body_max),
        (vec![], 2 << 20)
    );
    let changed = old.needs_restart(&read("listen = 'localhost:9'"));
    assert_eq!(changed, ["listen", "admin_listen", "cluster"]);
}

#[test]
fn the_file_of_version_1_1_keeps_its_meaning() {
    let config = parse(include_str!("fixtures/gateway_v1_1.toml"), false).unwrap();
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    let (bounds, cluster) = (&config.bounds, &config.cluster);
    assert_eq!(
        (bounds.body_max, bounds.bodies_max),
        (2 << 20, 1_000_000_000)
    );
    assert_eq!(cluster.local_share_ppm, Some(250_000));
    assert_eq!((config.wait_max.as_secs(), config.routes.len()), (20, 6));
}

#[test]
fn the_files_of_version_1_2_keep_their_meaning() {
    let config = parse(include_str!("fixtures/gateway_v1_2.toml"), false).unwrap();
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    let route = config.routes.iter().find(|it| it.api == Api::OpenAi);
    let route = route.unwrap();
    assert!(route.seals("memory"));
    assert_eq!(route.denied_paths.len(), 1);
    let timeout = route.upstreams[0].first_output_timeout;
    assert_eq!(timeout.map(|it| it.as_secs()), Some(20));
}

#[test]
fn the_example_and_the_reference_name_every_key() {
    let reference = include_str!("../../../../../docs/reference/gateway-config.md");
    for (table, keys) in keys::TABLES {
        let heading = format!("[{}]", table.trim_end_matches(".aws"));
        let mut parts = EXAMPLE.split("\n\n");
        let example = parts.find(|it| {
            it.lines().take(2).any(|it| it.contains(&heading)) && !it.contains("\nlisten")
        });
        let example = example.unwrap_or_else(|| EXAMPLE.split("[cluster]").next().unwrap());
        for key in keys {
            let path = format!("{table}.{key}");
            let path = path.trim_start_matches('.');
            if keys::of(path).is_empty() {
                assert!(example.contains(&format!("{key} = ")), "{path}");
                assert!(reference.contains(&format!("\n| `{path}` |")), "{path}");
            }
        }
    }
    let (example, bare) = (
        parse(EXAMPLE, false).unwrap(),
        parse(&file("", "", ""), false).unwrap(),
    );
    assert!(example.warnings.is_empty() && bare.needs_restart(&example).is_empty());
    let limits = EXAMPLE
        .split("\n\n")
        .find(|it| it.starts_with("[limits]"))
        .unwrap();
    let lines = limits.lines().filter(|it| it.contains(['=', '[']));
    let stated = Vec::from_iter(lines.map(|it| it.trim_start_matches("# "))).join("\n");
    assert_eq!(
        parse(&file(&stated, "", ""), false).unwrap().bounds,
        bare.bounds
    );
}

#[test]
fn a_check_names_what_the_gateways_principal_lacks() {
    use wire::Role::{Client, ClusterAdmin};
    #[rustfmt::skip]
    let cases = [
        (true, 5, Client, "", None), (true, 4, Client, "", Some("feature level 5")), (false, 5, Client, "", Some("refuses all calls")),
        (true, 5, ClusterAdmin, "", Some("--roles client")), (true, 5, Client, "acme", Some("confined")),
    ];
    for (enabled, level, role, tenant, expected) in cases {
        let principal = Some(wire::Principal {
            roles: vec![role.into()],
            bound_tenant: tenant.to_owned(),
            ..wire::Principal::default()
        });
        let found = check::of_access(&wire::WhoAmIResponse { enabled, principal }, level, false);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(
            found.concat().contains(expected.unwrap_or_default()),
            "{found:?}"
        );
    }
}

#[test]
fn a_check_compares_upstreams_and_models_with_the_policy() {
    let config = parse(TWO_UPSTREAMS, true).unwrap();
    let route = &config.routes[0];
    let policy = |provider: Option<&str>, only: &str| wire::Policy {
        provider: provider.map(str::to_owned),
        scoped_limits: vec![wire::ScopedLimit {
            only: [(
                "provider".into(),
                wire::Names {
                    names: vec![only.into()],
                },
            )]
            .into(),
            ..wire::ScopedLimit::default()
        }],
        prices: [("model".into(), wire::LabelPrices::default())].into(),
        ..wire::Policy::default()
    };
    for (provider, only, expected) in [
        (Some("any"), "other", None),
        (None, "example.*", None),
        (Some("openai"), "other", Some("needs \"azure\"")),
        (
            Some("any"),
            "reserved",
            Some("have the label \"example.openai.azure.com\""),
        ),
        (
            None,
            "other",
            Some("no limit for the upstream \"reserved\""),
        ),
    ] {
        let found = check::of_policy(route, &policy(provider, only));
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(
            found.concat().contains(expected.unwrap_or_default()),
            "{found:?}"
        );
    }
    let calls = check::priced_calls(route, &policy(None, "other"));
    assert_eq!(
        Vec::from_iter(calls.iter().map(|it| &it.1["model"])),
        ["gpt-5", "o3"]
    );
}
