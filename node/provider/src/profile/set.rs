//! All profiles of a node: the built-in ones, and the operator's on top of them.

use super::check::check;
use super::error::{ProfileError, Source, advice};
use super::file::File;
use super::{Profile, folder};
use crate::limits::{EXTENDS_MAX, PROFILE_BYTES_MAX};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use weir_admission::ProviderName;
use weir_admission::lean::LeanSort as _;
use weir_admission::limits::NAME_BYTES_MAX;

/// The profile for unknown providers, which the others extend unless they say otherwise.
const HTTP: &str = "http";
/// The value of `extends` with which a profile inherits nothing.
const NOTHING: &str = "nothing";

macro_rules! built_in {
    ($($name:literal)*) => {
        [$(($name, include_str!(concat!("../../profiles/", $name, ".toml")))),*]
    };
}

const BUILT_IN: &[(&str, &str)] = &built_in!(
    "anthropic" "azure" "bedrock" "cerebras" "discord" "gemini" "github" "groq" "http" "mistral" "openai"
    "openrouter" "shopify" "slack" "stripe" "together"
);

/// A set of profiles, which always has `http`. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Profiles(Arc<Set>);

#[derive(Debug, Default)]
struct Set {
    by_name: BTreeMap<String, Arc<Profile>>,
    /// The hosts with their profiles, in the order in which they are tried.
    hosts: Vec<(String, Arc<Profile>)>,
    http: Arc<Profile>,
}

/// A file as it was read, before it inherits anything.
struct Layer {
    name: String,
    source: Source,
    file: File,
    is_built_in: bool,
}

impl Profiles {
    /// The profiles that are compiled in. They are read once for each process.
    pub fn built_in() -> Profiles {
        // Tests show that the files are valid.
        static ALL: LazyLock<Profiles> =
            LazyLock::new(|| Profiles::with_files(&[]).unwrap_or_default());
        ALL.clone()
    }

    /// The built-in profiles and the files `NAME.toml` in `dir`, each of which replaces one of the same name. Hidden
    /// files, backups and Markdown files are passed over.
    ///
    /// # Errors
    /// The folder or a file cannot be read, or a file is not a valid profile.
    pub fn with_dir(dir: &Path) -> Result<Profiles, ProfileError> {
        Profiles::with_files(&folder::read(dir)?)
    }

    /// As [`Profiles::with_dir`], with the paths and bytes of files that have been read.
    ///
    /// # Errors
    /// A file is not a valid profile.
    pub fn with_files(files: &[(PathBuf, Vec<u8>)]) -> Result<Profiles, ProfileError> {
        let mut layers: Vec<Layer> = Vec::new();
        for (path, bytes) in files {
            let layer = Layer::read(path, bytes, false)?;
            if let Some(twin) = layers.iter().find(|it| it.name == layer.name) {
                let problem = format!("{:?} has the same name; keep one", twin.source.path);
                return Err(ProfileError::new(path, problem));
            }
            layers.push(layer);
        }
        for (name, text) in BUILT_IN {
            let path = PathBuf::from(format!("{name}.toml"));
            layers.push(Layer::read(&path, text.as_bytes(), true)?);
        }
        Set::new(&layers).map(|it| Profiles(Arc::new(it)))
    }

    /// The names of the profiles, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.by_name.keys().map(String::as_str)
    }

    /// The profile with this name.
    pub fn get(&self, name: &str) -> Option<&Profile> {
        self.0.by_name.get(name).map(Arc::as_ref)
    }

    /// The profile for a value of the label `provider`: the one with this name, else one that lists this host, else
    /// `http`.
    pub fn for_label(&self, label: Option<&str>) -> &Profile {
        label.and_then(|it| self.find(it)).unwrap_or(&self.0.http)
    }

    /// The profile that has this name or lists this host, in any case.
    pub fn find(&self, label: &str) -> Option<&Profile> {
        self.get(label).or_else(|| {
            let label = label.to_ascii_lowercase();
            self.get(&label).or_else(|| self.for_host(&label))
        })
    }

    /// A listed host without a port stands for all ports.
    fn for_host(&self, label: &str) -> Option<&Profile> {
        let is_port = |it: &str| it.bytes().all(|it| it.is_ascii_digit());
        let bare = label.rsplit_once(':').filter(|it| is_port(it.1));
        let bare = bare.map_or(label, |it| it.0).trim_end_matches('.');
        let matches = |listed: &str, host: &str| match listed.split_once('*') {
            Some((start, end)) => host.strip_prefix(start).is_some_and(|it| it.ends_with(end)),
            None => listed == host,
        };
        let mut hosts = self.0.hosts.iter();
        let found = hosts.find(|(listed, _)| matches(listed, label) || matches(listed, bare));
        found.map(|it| it.1.as_ref())
    }
}

impl Set {
    /// `layers` has the operator's files first.
    fn new(layers: &[Layer]) -> Result<Set, ProfileError> {
        let mut set = Set::default();
        let mut hosts: BTreeMap<String, (&Layer, Arc<Profile>)> = BTreeMap::new();
        for layer in layers {
            if set.by_name.contains_key(&layer.name) {
                continue;
            }
            let whole = layer.resolve(layers)?;
            if !layer.is_built_in {
                check(&layer.source, &layer.file, &whole)?;
            }
            let profile = Arc::new(Profile::new(&layer.name, whole));
            for host in profile.file.hosts.iter().flat_map(|it| &it.get_ref().0) {
                let entry = hosts.entry(host.0.clone());
                let (owner, _) = entry.or_insert_with(|| (layer, profile.clone()));
                if owner.name != layer.name && !layer.is_built_in {
                    let (host, other) = (&host.0, &owner.name);
                    let problem = format!("hosts: {other}.toml lists {host:?} too; keep one");
                    return Err(ProfileError::new(&layer.source.path, problem));
                }
            }
            set.by_name.insert(layer.name.clone(), profile);
        }
        let hosts = hosts.into_iter();
        set.hosts = hosts.map(|(host, (_, profile))| (host, profile)).collect();
        // The most specific one wins.
        let rank = |host: &str| (host.contains('*'), std::cmp::Reverse(host.len()));
        set.hosts.lean_sort_by_key(|(host, _)| rank(host));
        set.http = set.by_name.get(HTTP).cloned().unwrap_or_default();
        Ok(set)
    }
}

impl Layer {
    fn read(path: &Path, bytes: &[u8], is_built_in: bool) -> Result<Layer, ProfileError> {
        let name = name_of(path).map_err(|problem| ProfileError::new(path, problem))?;
        if bytes.len() > PROFILE_BYTES_MAX {
            let problem = format!("the file is too long; keep it to {PROFILE_BYTES_MAX} bytes");
            return Err(ProfileError::new(path, problem));
        }
        let source = Source::new(path, bytes)?;
        let file = toml::from_str(&source.text).map_err(|error| source.explain(&error))?;
        Ok(Layer {
            name,
            source,
            file,
            is_built_in,
        })
    }

    /// This layer's file with all that it inherits.
    fn resolve(&self, layers: &[Layer]) -> Result<File, ProfileError> {
        let mut whole = self.file.clone();
        let mut child = self;
        for _ in 0..EXTENDS_MAX {
            let Some(parent) = child.parent(layers)? else {
                return Ok(whole);
            };
            whole.inherit(&parent.file);
            if whole.hosts.is_none() && parent.name == self.name {
                whole.hosts.clone_from(&parent.file.hosts);
            }
            child = parent;
        }
        let span = self.file.extends.as_ref().map(|it| it.span());
        let problem = format!(
            "extends: the profiles extend each other in a circle, or more than {EXTENDS_MAX} in a row; \
             let one extend \"{NOTHING}\""
        );
        Err(self.source.error(span.unwrap_or_default(), problem))
    }

    /// The layer that this one extends. A layer that names itself extends the built-in profile that it replaces.
    fn parent<'a>(&self, layers: &'a [Layer]) -> Result<Option<&'a Layer>, ProfileError> {
        let extends = self.file.extends.as_ref();
        let name = extends.map_or(HTTP, |it| it.get_ref());
        if name == NOTHING {
            return Ok(None);
        }
        let others = || layers.iter().filter(|it| !std::ptr::eq(*it, self));
        let parent = others().find(|it| it.name == name).ok_or_else(|| {
            let advice = advice(name, others().map(|it| it.name.as_str()));
            let span = extends.map(|it| it.span()).unwrap_or_default();
            let problem = format!("extends: there is no other profile {name:?}; {advice}");
            self.source.error(span, problem)
        })?;
        Ok(Some(parent))
    }
}

/// The name of the profile in a file, in lower case.
fn name_of(path: &Path) -> Result<String, String> {
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let file = file.to_ascii_lowercase();
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let is_name = |it: &&str| (1..=NAME_BYTES_MAX).contains(&it.len()) && it.chars().all(is_plain);
    match file.strip_suffix(".toml").filter(is_name) {
        Some(name @ (ProviderName::ANY | NOTHING)) => {
            Err(format!("the name {name:?} is reserved; rename the file"))
        }
        Some(name) => Ok(name.to_owned()),
        None => Err(
            "a profile is named NAME.toml, with letters, digits, - and _; rename the file, or move it out of the folder"
                .to_owned(),
        ),
    }
}
