//! The keys `apis_dir` and `seal_file`, which concern all routes, and a route's `allow` and `deny`.

use super::keys::advice;
use super::quote::quoted;
use super::reader::{ConfigError, Table, Value};
use super::{Allowed, Api, credentials};
use crate::description::{ApiFile, BUILT_IN, Description, FieldClass, FieldPattern, Header};
use crate::limits::CONFIG_FILE_BYTES_MAX;
use crate::seal::Secrets;
use crate::upstream::read_text;
use http::Method;
use std::path::Path;
use std::sync::Arc;
use weir_text::{file_arg, toml_text};

/// The file beside the gateway's own that has the secrets of seals, unless `seal_file` is set.
pub const SEAL_FILE: &str = "seal.key";
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// What all routes know of APIs.
pub(super) struct Apis {
    files: Vec<(&'static str, ApiFile)>,
    pub(super) secrets: Option<Arc<Secrets>>,
}

/// What one route permits.
pub(super) struct Permissions {
    pub(super) description: Description,
    pub(super) allow: Vec<Allowed>,
    pub(super) denied_paths: Vec<Allowed>,
}

impl Apis {
    pub(super) fn read(top: &Table<'_>) -> Result<Apis, ConfigError> {
        let mut files = Vec::new();
        for (name, text) in BUILT_IN {
            let error = |why| {
                top.place_of("apis_dir")
                    .error(format!("the built-in {name}.toml: {why}"))
            };
            files.push((name, ApiFile::parse(text).map_err(error)?));
        }
        files.extend(top.or("apis_dir", Vec::new(), own_files)?);
        let secrets = secrets(top)?.map(Arc::new);
        Ok(Apis { files, secrets })
    }

    pub(super) fn permissions(
        &self,
        table: &Table<'_>,
        api: Api,
    ) -> Result<Permissions, ConfigError> {
        let entries = |key| table.get(key).map(Value::list).unwrap_or_default();
        let (allowed, mut denied_paths) = (entries("allow"), Vec::new());
        let allow = Result::<Vec<_>, _>::from_iter(allowed.iter().map(entry))?;
        let mut description = Description::new(api, &self.files, self.secrets.is_some(), &allow);
        for (value, entry) in allowed.iter().zip(&allow) {
            if let Allowed::Field(name) = entry {
                check_allowed(value, name, &description)?;
            }
        }
        for value in entries("deny") {
            match entry(&value)? {
                Allowed::Field(_) if api == Api::Http => {
                    return Err(value.error(
                        "must be a method and a path, since api = \"http\" reads no bodies",
                    ));
                }
                Allowed::Field(name) => {
                    let pattern = FieldPattern::try_from(name).map_err(|it| value.error(it))?;
                    description.add_field(pattern, FieldClass::Denied);
                }
                path @ Allowed::Path { .. } => denied_paths.push(path),
            }
        }
        Ok(Permissions {
            description,
            allow,
            denied_paths,
        })
    }
}

fn secrets(top: &Table<'_>) -> Result<Option<Secrets>, ConfigError> {
    let usual = top.source.dir().join(SEAL_FILE);
    match top.get("seal_file") {
        Some(value) if value.text()?.is_empty() => Ok(None),
        Some(value) => Ok(Some(credentials::from_file(value, Secrets::parse)?.0)),
        None if usual.symlink_metadata().is_err() => Ok(None),
        None => {
            let read = read_text(&usual).and_then(|it| Secrets::parse(it.expose()));
            let error = |why| {
                top.place_of("seal_file")
                    .error(format!("{} {why}", usual.display()))
            };
            read.map(Some).map_err(error)
        }
    }
}

/// The operator's files, which have the names of built-in ones.
fn own_files(value: &Value<'_>) -> Result<Vec<(&'static str, ApiFile)>, ConfigError> {
    let (dir, mut files) = (value.path()?, Vec::new());
    let listed = dir.read_dir().and_then(Result::<Vec<_>, _>::from_iter);
    let listed = listed
        .map_err(|error| value.error(format!("cannot be read: {error}; name a directory")))?;
    for path in listed.iter().map(std::fs::DirEntry::path) {
        let shown = path.file_name().unwrap_or_default().to_string_lossy();
        let names = BUILT_IN.map(|it| it.0);
        match names
            .into_iter()
            .find(|it| shown.eq_ignore_ascii_case(&format!("{it}.toml")))
        {
            Some(name) => files.push((
                name,
                own_file(&path).map_err(|why| value.error(format!("{shown}: {why}")))?,
            )),
            None if shown.starts_with('.') => {}
            None => value.warn(format!(
                "{} is ignored; name it NAME.toml after one of {}",
                quoted(&shown),
                names.join(", ")
            )),
        }
    }
    Ok(files)
}

fn own_file(path: &Path) -> Result<ApiFile, String> {
    let bytes = file_arg::read(path, CONFIG_FILE_BYTES_MAX)
        .map_err(|it| format!("cannot be read: {it}"))?;
    ApiFile::parse(toml_text::decode(&bytes)?)
}

fn check_allowed(
    value: &Value<'_>,
    name: &str,
    description: &Description,
) -> Result<(), ConfigError> {
    let fields = description.allowable();
    if fields.contains(name) || description.header(name) == Some(Header::Payer) {
        return Ok(());
    }
    let others = (!fields.is_empty()).then(|| format!(", or a field; {}", advice(name, fields)));
    Err(value.error(format!(
        "{} must be a method and a path, as in \"GET files/*\"{}",
        quoted(name),
        others.unwrap_or_default()
    )))
}

/// An entry of `allow` or `deny`.
fn entry(value: &Value<'_>) -> Result<Allowed, ConfigError> {
    let text = value.text()?;
    let Some((method, pattern)) = text.split_once(char::is_whitespace) else {
        return Ok(Allowed::Field(text.to_owned()));
    };
    let upper = method.to_ascii_uppercase();
    let known = METHODS
        .contains(&upper.as_str())
        .then(|| upper.parse().ok());
    let method: Method = known.flatten().ok_or_else(|| {
        let advice = advice(method, METHODS);
        value.error(format!("{} is no method; {advice}", quoted(method)))
    })?;
    let pattern = pattern.trim_start().trim_start_matches('/');
    let is_plain = |it: u8| it.is_ascii_graphic() && !b"?#\\{}<>*".contains(&it);
    let is_segment = |it: &str| !matches!(it, "." | "..") && it.bytes().all(is_plain);
    let (start, last) = pattern.rsplit_once('/').unwrap_or(("*", pattern));
    let mut segments = start.split('/');
    if !segments.all(|it| it == "*" || (!it.is_empty() && is_segment(it)))
        || !is_segment(last.strip_suffix('*').unwrap_or(last))
    {
        return Err(value.error(
            "must have the path after the prefix, without a query, placeholders or dot segments; write * for a whole segment, or \
             at the end for any rest",
        ));
    }
    let pattern = pattern.to_owned();
    Ok(Allowed::Path { method, pattern })
}
