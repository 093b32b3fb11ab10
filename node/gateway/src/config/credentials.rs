//! The keys of the file that say where a secret is: in another file, in the environment, or in a command's output.

use super::quote::{missing_variable, quoted};
use super::reader::{ConfigError, ConfigPlace, Table, Value};
use super::url::Url;
use crate::upstream::{AwsKeys, Credential, Format, KeyCommand, Keys, Secret, read_text};
use data_encoding::BASE64;
use http::HeaderValue;
use std::path::PathBuf;

/// The variables from which AWS's own tools take their credentials.
const AWS_VARIABLES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];

/// A key, and where it came from.
pub(super) struct Given {
    pub(super) key: Secret,
    pub(super) place: ConfigPlace,
    /// `None` for a variable.
    file: Option<PathBuf>,
}

impl Given {
    /// The key as one that follows its file.
    pub(super) fn into_credential(self) -> Credential {
        let credential = Credential::new(Keys::Api(self.key));
        match self.file {
            Some(file) => credential.following(file, Format::Key),
            None => credential,
        }
    }
}

/// The key that one of these two keys of the table leads to; `None` if neither is set.
pub(super) fn key(
    table: &Table<'_>,
    file_key: &str,
    env_key: &str,
) -> Result<Option<Given>, ConfigError> {
    let (value, key, file) = match (table.get(file_key), table.get(env_key)) {
        (None, None) => return Ok(None),
        (Some(_), Some(value)) => {
            return Err(value.error(format!("excludes {file_key}; remove one of them")));
        }
        (Some(value), None) => {
            let (key, file) = from_file(value, Secret::parse)?;
            (value, key, Some(file))
        }
        (None, Some(value)) => (value, from_variable(value)?, None),
    };
    let place = value.place.clone();
    Ok(Some(Given { key, place, file }))
}

pub(super) fn from_file<T>(
    value: &Value<'_>,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<(T, PathBuf), ConfigError> {
    let file = value.file()?;
    match read_text(&file).and_then(|text| parse(text.expose())) {
        Ok(parsed) => Ok((parsed, file)),
        Err(why) => Err(value.error(format!("{} {why}", file.display()))),
    }
}

fn from_variable(value: &Value<'_>) -> Result<Secret, ConfigError> {
    // A shell's spelling, as in "$NAME" and "${NAME}", can mean nothing else.
    let name = value.text()?.trim_matches(['$', '{', '}']);
    let Some(text) = value.source.variable(name) else {
        return Err(value.error(format!(
            "the variable {} is not set, or is empty; set it in the gateway's environment, and give its name here and not its value",
            missing_variable(name)
        )));
    };
    Secret::parse(&text.to_string_lossy())
        .map_err(|why| value.error(format!("the variable {name} {why}")))
}

/// What an upstream's table says of its key or its credentials of AWS; `None` if it needs neither.
pub(super) fn of_upstream(table: &Table<'_>, url: &Url) -> Result<Option<Credential>, ConfigError> {
    if let Some(value) = table.get("key_command") {
        return of_command(table, value, url).map(Some);
    }
    match (key(table, "key_file", "key_env")?, table.get("aws")) {
        (None, None) => Ok(None),
        (Some(given), None) => Ok(Some(given.into_credential())),
        (None, Some(value)) => aws(&value.table()?, url).map(Some),
        (Some(_), Some(value)) => Err(value.error(
            "excludes key_file and key_env, since a request has either a signature or an API key; remove one of them",
        )),
    }
}

/// Runs the command for its first key. A list is a program and its arguments, and a single text is a line for the shell.
fn of_command(table: &Table<'_>, value: &Value<'_>, url: &Url) -> Result<Credential, ConfigError> {
    let items = value.list();
    let mut words =
        Result::<Vec<_>, _>::from_iter(items.iter().map(|it| it.text().map(str::to_owned)))?;
    if value.text().is_ok_and(|it| !it.is_empty()) {
        words.splice(..0, ["sh".to_owned(), "-c".to_owned()]);
    }
    let Some((program, arguments)) = words.split_first().filter(|it| !it.0.is_empty()) else {
        return Err(
            value.error("is empty; give a command such as \"gcloud auth print-access-token\"")
        );
    };
    let aws = table.section("aws")?;
    let others = [
        table.get("key_file"),
        table.get("key_env"),
        aws.get("credentials_file"),
        aws.get("credentials_env"),
    ];
    if let Some(other) = others.into_iter().flatten().next() {
        return Err(other.error("excludes key_command; remove one of them"));
    }
    aws.warn_if_set("profile", "the credentials come from key_command");
    let command = KeyCommand {
        program: program.clone(),
        arguments: arguments.to_vec(),
        dir: table.source.dir().to_owned(),
        region: table.get("aws").map(|_| region(&aws, url)).transpose()?,
    };
    Credential::of_command(command, url.authority()).map_err(|why| value.error(why))
}

fn aws(table: &Table<'_>, url: &Url) -> Result<Credential, ConfigError> {
    let region = region(table, url)?;
    if !table.or("credentials_env", false, Value::boolean)? {
        let value = table.required(
            "credentials_file",
            "to a file such as \"~/.aws/credentials\", or else set credentials_env = true to use AWS_ACCESS_KEY_ID and its companions",
        )?;
        let profile = table.or("profile", "default", Value::name)?.to_owned();
        let format = Format::Aws { profile, region };
        let (keys, file) = from_file(value, |text| format.parse(text))?;
        return Ok(Credential::new(keys).following(file, format));
    }
    if let Some(value) = table.get("credentials_file") {
        return Err(value.error("excludes credentials_env = true; remove one of them"));
    }
    table.warn_if_set("profile", "the credentials come from the environment");
    let texts = AWS_VARIABLES.map(|name| Some(table.source.variable(name)?.to_string_lossy()));
    let texts = texts.each_ref().map(Option::as_deref);
    let keys = AwsKeys::new(AWS_VARIABLES, texts, &region).map_err(|why| {
        (table.place_of("credentials_env")).error(format!("the gateway's environment {why}"))
    })?;
    Ok(Credential::new(Keys::Aws(keys)))
}

/// The region that is signed for, which AWS's own hosts tell.
fn region(table: &Table<'_>, url: &Url) -> Result<String, ConfigError> {
    let mut labels = (url.host().split('.')).skip_while(|it| !it.starts_with("bedrock-runtime"));
    let of_host = labels.nth(1).filter(|_| url.host().contains(".amazonaws."));
    if let (None, Some(region)) = (table.get("region"), of_host) {
        return Ok(region.to_owned());
    }
    let value = table.required("region", "to the upstream's region, such as \"us-east-1\"")?;
    let region = value.name()?;
    let is_plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    if !region.bytes().all(is_plain) {
        return Err(value.error("must be the code of a region, such as \"us-east-1\""));
    }
    match of_host {
        Some(other) if other != region => Err(value.error(format!(
            "is {}, but the url is in {}, which would refuse the signature; correct one of them",
            quoted(region),
            quoted(other)
        ))),
        _ => Ok(region.to_owned()),
    }
}

/// The header that proves to a proxy who we are, from a file with `user:password`.
pub(super) fn of_proxy(value: &Value<'_>) -> Result<HeaderValue, ConfigError> {
    let parse = |text: &str| {
        let pair = Some(text.trim()).filter(|it| it.contains(':') && !it.contains('\n'));
        let basic = pair.map(|it| format!("Basic {}", BASE64.encode(it.as_bytes())));
        let header = basic.and_then(|it| HeaderValue::try_from(it).ok());
        header.ok_or_else(|| "must hold one line, user:password".to_owned())
    };
    let (mut header, _) = from_file(value, parse)?;
    header.set_sensitive(true);
    Ok(header)
}
