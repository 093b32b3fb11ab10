//! The keys of each table, and what a wrong one was probably meant to be.

use super::quote::quoted;

/// Each table's path with its keys. The path of the top level is empty.
#[rustfmt::skip]
pub(super) const TABLES: [(&str, &[&str]); 9] = [
    ("", &[
        "listen", "admin_listen", "insecure", "threads", "wait_max", "drain_after", "drain_max", "access_log", "proxy",
        "proxy_auth_file", "seal_file", "apis_dir", "cors_origins", "cluster", "tls", "limits", "log", "trace", "route", "upstream",
    ]),
    ("cluster", &["servers", "token_file", "token_env", "ca", "cert", "key", "mode", "local_share", "ungated_after", "region"]),
    ("tls", &["cert", "key"]),
    ("limits", &[
        "body_max", "bodies_max", "waiting_max", "connections_max", "head_timeout", "body_timeout", "connect_timeout",
        "upstream_silence", "reader_silence",
    ]),
    ("log", &["format", "filter"]),
    ("trace", &["otlp_endpoint"]),
    ("route", &[
        "prefix", "api", "target", "upstreams", "stateful", "pin_responses", "allow", "labels", "caller_labels", "required_labels",
        "read_to_end", "deny",
    ]),
    ("upstream", &[
        "name", "url", "provider", "key_file", "key_env", "key_header", "aws", "models", "headers", "ca", "insecure", "proxy",
        "proxy_auth_file", "idle_timeout", "key_command", "drop", "set", "first_output_timeout",
    ]),
    ("upstream.aws", &["region", "credentials_file", "profile", "credentials_env"]),
];

/// Tables under which people write a secret itself, with the names that they give it and what to do instead.
#[rustfmt::skip]
const SECRETS: [(&str, &[&str], &str); 3] = [
    ("upstream", &["key", "api_key", "apikey", "token", "secret"], "key_file, or into a variable and name that in key_env"),
    ("cluster", &["token"], "token_file, or into a variable and name that in token_env"),
    ("upstream.aws", &[
        "access_key_id", "secret_access_key", "session_token", "aws_access_key_id", "aws_secret_access_key", "aws_session_token",
    ], "credentials_file, in the format of ~/.aws/credentials"),
];

/// The keys of the table at this path.
pub(super) fn of(table: &str) -> &'static [&'static str] {
    let found = TABLES.iter().find(|it| it.0 == table);
    found.map_or(&[], |it| it.1)
}

/// Why `table` has no such `key`, with the remedy.
pub(super) fn unknown(table: &str, key: &str) -> String {
    let plain = key.to_lowercase().replace('-', "_");
    let mut secrets = SECRETS.iter();
    if let Some((.., remedy)) = secrets.find(|it| it.0 == table && it.1.contains(&plain.as_str())) {
        return format!(
            "a secret is never written into this file; put it into a file of its own and name that in {remedy}"
        );
    }
    let near = nearest(&plain, of(table).iter().copied());
    let home = TABLES.iter().find(|it| it.1.contains(&key)).map(|it| it.0);
    let remedy = match (near, home) {
        (Some(near), _) => format!("did you mean {near:?}?"),
        (None, Some("")) => "it belongs at the top of the file, before the first table".to_owned(),
        (None, Some(home @ ("route" | "upstream"))) => format!("it belongs under [[{home}]]"),
        (None, Some(home)) => format!("it belongs under [{home}]"),
        (None, None) => format!("use one of: {}", of(table).join(", ")),
    };
    format!("there is no such key; {remedy}")
}

/// Advice on a word that is none of the `known` ones: the nearest, or else all.
pub(super) fn advice<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known = Vec::from_iter(known);
    match nearest(word, known.iter().copied()) {
        Some(near) => format!("did you mean {}?", quoted(near)),
        None => {
            let known = Vec::from_iter(known.into_iter().map(quoted));
            format!("use one of: {}", known.join(", "))
        }
    }
}

/// The known word of which `word` may be a misspelling.
pub(super) fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let typos = |it: &str| strsim::damerau_levenshtein(&word, &it.to_lowercase());
    let near = known.min_by_key(|it| typos(it));
    near.filter(|it| typos(it) <= 1 + word.len() / 5)
}
