//! What the gateway knows of a route's API: its paths, and the fields and headers that name a model, a payer or stored state.
//!
//! That knowledge is data. Each `file` has some of it as `pattern`s, and a [`Description`] puts together the built-in files, the
//! operator's, and the route's `allow` and `deny`.

mod file;
mod pattern;

pub(crate) use self::file::{ApiFile, BUILT_IN};
pub(crate) use self::pattern::{FieldPattern, PathPattern, folded};

use self::pattern::NAME_BYTES_MAX;
use crate::config::{Allowed, Api};
use foldhash::HashMap;
use http::Method;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The entries of `allow` for calls whose answers have no usage: two fields, and a word for batches and other jobs.
const UNBILLED_FIELDS: [&str; 3] = ["background", "response_format", "unbilled"];
/// What SDKs put before the paths of the files, and so what an entry of `allow` may have there.
pub(crate) const STARTS: [&str; 5] = ["", "v1/", "v1beta/", "openai/", "openai/v1/"];

/// An API as one route serves it.
#[derive(Debug, Default)]
pub(crate) struct Description {
    /// True if the API's SDKs skip a comment in a stream.
    pub(crate) keeps_alive: bool,
    /// The fields and headers of a request that have a fee which its answer may not show.
    pub(crate) fees: Vec<String>,
    paths: Vec<Arc<Path>>,
    /// By the folded name. The first whose parent fits applies.
    fields: HashMap<Vec<u8>, Vec<Field>>,
    /// A final `*` stands for any text. The first that fits applies.
    headers: Vec<(String, Header)>,
    /// The kinds of stored state, by the entry of `allow` that shares each among tenants.
    kinds: BTreeMap<String, Kind>,
}

/// A request that a file lists.
#[derive(Debug)]
pub(crate) struct Path {
    pub(crate) pattern: PathPattern,
    pub(crate) class: PathClass,
    /// Where its answer has ids that get a seal.
    pub(crate) seals: Vec<Arc<SealedIds>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathClass {
    /// It passes by default, and is billed.
    Billed,
    /// It passes by default, and costs nothing unless it names a model.
    Free,
    /// It makes, reads or removes this kind of state for nothing. It passes by default if the route seals that kind.
    State(String),
    /// It passes only with an entry in `allow`.
    Listed,
}

/// Places in an answer, and the requests whose answers have ids there.
#[derive(Debug)]
pub(crate) struct SealedIds {
    /// A field at the top of the body that the request must have ...
    pub(crate) if_set: Option<String>,
    /// ... one that it must not have ...
    pub(crate) unless_set: Option<String>,
    /// ... and one that must not be false.
    pub(crate) unless_false: Option<String>,
    /// Keys from the top of a document or an event, joined by dots.
    pub(crate) places: Vec<String>,
    /// Further places, whose URL is replaced by a path. `{id}` in that stands for the last sealed id before it.
    pub(crate) links: BTreeMap<String, String>,
}

/// One kind of stored state.
#[derive(Debug, Default)]
pub(crate) struct Kind {
    /// What a caller can do without it.
    pub(crate) instead: Option<String>,
    /// True if some answer has ids of this kind.
    pub(crate) has_ids: bool,
    /// True if `allow` lets any tenant use an id, in a field or in a path. A seal would then keep it from the others.
    pub(crate) is_shared: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) pattern: FieldPattern,
    pub(crate) class: FieldClass,
    /// The field is harmless with one of these values ...
    pub(crate) except_values: Vec<String>,
    /// ... or in an object with one of these values in `type`.
    pub(crate) except_types: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FieldClass {
    /// The caller's own schemas, arguments or notes, within which no name means anything.
    Own,
    /// Likewise, if its value is an object. A list in its place has parts of the API.
    OwnObject,
    /// A part of an earlier answer, which the provider does not act on. Its ids only lose their seals.
    Repeated,
    /// Nothing, although its name may suggest otherwise.
    Plain,
    /// A model, which the key must permit.
    Model,
    /// It leaves the choice of models to the provider, so the key must permit all.
    AnyModel,
    /// It chooses other models or hosts at a further proxy.
    Diverts,
    /// It chooses who pays.
    Payer,
    /// The route's `deny` has it.
    Denied,
    /// It refers to this kind of state.
    State(String, Reference),
}

/// Which values of a field refer to stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reference {
    /// Any but an object, whose own fields tell.
    Id,
    /// Likewise, unless it is a public address.
    Address,
    /// Any.
    Object,
    /// Any, if the route seals that kind. It has calls, and so leaves the choice of models to the provider.
    Calls,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    Removed,
    /// It chooses who pays, and is removed unless `allow` has its name.
    Payer,
    /// It names a model, which the key must permit.
    Model,
}

impl Description {
    /// `files` has each file with its name, the operator's after the built-in ones. Without a secret, no id gets a seal.
    pub(crate) fn new(
        api: Api,
        files: &[(&str, ApiFile)],
        has_secret: bool,
        allows: &[Allowed],
    ) -> Description {
        let (guarding, with_paths) = file::names_for(api);
        let named = |names: &'static [&str]| {
            let of = move |name: &'static &str| files.iter().filter(move |it| it.0 == *name);
            names.iter().flat_map(of).map(|it| &it.1)
        };
        let mut description = Description::default();
        named(guarding).for_each(|file| description.add_guards(file));
        named(guarding).for_each(|file| description.add_exceptions(file));
        for (name, kind) in &mut description.kinds {
            let states = named(with_paths).filter_map(|it| it.state.get(name));
            let mut paths = states.flat_map(|it| &it.paths);
            kind.is_shared = allows.iter().any(|it| it.is_field(name))
                || paths.any(|it| opens_to_all(allows, it));
        }
        named(with_paths).for_each(|file| description.add_paths(file));
        let seals = Vec::from_iter(named(with_paths).flat_map(|it| &it.seal));
        description.add_seals(&seals, has_secret);
        description
    }

    fn add_guards(&mut self, file: &ApiFile) {
        let (fields, headers) = (&file.fields, &file.headers);
        let mut classes = vec![
            (&fields.own, FieldClass::Own),
            (&fields.own_objects, FieldClass::OwnObject),
            (&fields.repeated, FieldClass::Repeated),
            (&fields.plain, FieldClass::Plain),
            (&fields.model, FieldClass::Model),
            (&fields.any_model, FieldClass::AnyModel),
            (&fields.diverts, FieldClass::Diverts),
            (&fields.payer, FieldClass::Payer),
        ];
        for (name, state) in &file.state {
            let kind = self.kinds.entry(name.clone()).or_default();
            kind.instead = state.instead.clone().or(kind.instead.take());
            let class = |reference| FieldClass::State(name.clone(), reference);
            classes.push((&state.ids, class(Reference::Id)));
            classes.push((&state.addresses, class(Reference::Address)));
            classes.push((&state.objects, class(Reference::Object)));
            classes.push((&state.calls, class(Reference::Calls)));
        }
        for (patterns, class) in classes {
            (patterns.iter()).for_each(|it| self.add_field(it.clone(), class.clone()));
        }
        let classes = [
            (&headers.removed, Header::Removed),
            (&headers.payer, Header::Payer),
            (&headers.model, Header::Model),
        ];
        for (names, class) in classes {
            let names = names
                .iter()
                .map(|it| (it.trim().to_ascii_lowercase(), class));
            self.headers.splice(..0, names);
        }
    }

    /// Of the entries for one name, a denial goes first, then one with a parent, and then the latest.
    pub(crate) fn add_field(&mut self, pattern: FieldPattern, class: FieldClass) {
        let name = String::from_iter(folded(pattern.name()));
        let entries = self.fields.entry(name.into_bytes()).or_default();
        let (except_values, except_types) = (Vec::new(), Vec::new());
        entries.insert(
            0,
            Field {
                pattern,
                class,
                except_values,
                except_types,
            },
        );
        entries.sort_by_key(|it| {
            (
                it.class != FieldClass::Denied,
                it.pattern.parent().is_none(),
            )
        });
    }

    fn add_exceptions(&mut self, file: &ApiFile) {
        for field in self.fields.values_mut().flatten() {
            let of = |all: &BTreeMap<String, Vec<String>>| all.get(field.pattern.as_str()).cloned();
            let (values, types) = (of(&file.except.values), of(&file.except.types));
            field.except_values.extend(values.into_iter().flatten());
            field.except_types.extend(types.into_iter().flatten());
        }
    }

    fn add_paths(&mut self, file: &ApiFile) {
        self.keeps_alive = file.keep_alive.unwrap_or(self.keeps_alive);
        self.fees.extend_from_slice(&file.fees);
        let plain = [
            (&file.paths.billed, PathClass::Billed),
            (&file.paths.free, PathClass::Free),
        ];
        let states = file.state.iter();
        let states = states.map(|(name, it)| (&it.paths, PathClass::State(name.clone())));
        for (patterns, class) in plain.into_iter().chain(states) {
            for pattern in patterns {
                self.paths.retain(|it| it.pattern != *pattern);
                let (pattern, class, seals) = (pattern.clone(), class.clone(), Vec::new());
                self.paths.push(Arc::new(Path {
                    pattern,
                    class,
                    seals,
                }));
            }
        }
    }

    fn add_seals(&mut self, seals: &[&file::Seal], has_secret: bool) {
        for seal in seals {
            let mut places = Vec::new();
            for (name, of_kind) in &seal.ids {
                let kind = self.kinds.entry(name.clone()).or_default();
                kind.has_ids = true;
                places.extend(
                    of_kind
                        .iter()
                        .filter(|_| has_secret && !kind.is_shared)
                        .cloned(),
                );
            }
            let ids = Arc::new(SealedIds {
                if_set: seal.if_set.clone(),
                unless_set: seal.unless_set.clone(),
                unless_false: seal.unless_false.clone(),
                places,
                links: seal.links.clone(),
            });
            for pattern in seal.paths.iter().filter(|_| !ids.places.is_empty()) {
                if self.paths.iter().all(|it| it.pattern != *pattern) {
                    let (pattern, class, seals) = (pattern.clone(), PathClass::Listed, Vec::new());
                    self.paths.push(Arc::new(Path {
                        pattern,
                        class,
                        seals,
                    }));
                }
                let path = self.paths.iter_mut().find(|it| it.pattern == *pattern);
                if let Some(path) = path.and_then(Arc::get_mut) {
                    path.seals.push(ids.clone());
                }
            }
        }
    }

    /// The entry for a request. `path` lacks what SDKs put before every path.
    pub(crate) fn path(&self, method: &Method, path: &[&str]) -> Option<&Arc<Path>> {
        (self.paths.iter()).find(|it| it.pattern.matches(method, path))
    }

    /// The entry for whatever field some server could take `name` for. `parent` is empty at the top of a body.
    pub(crate) fn field(&self, parent: &str, name: &str) -> Option<&Field> {
        let (mut key, mut length) = ([0; NAME_BYTES_MAX], 0);
        for letter in folded(name) {
            *key.get_mut(length)? = u8::try_from(letter).ok()?;
            length += 1;
        }
        let fits =
            |it: &&Field| (it.pattern.parent()).is_none_or(|it| folded(it).eq(folded(parent)));
        self.fields.get(key.get(..length)?)?.iter().find(fits)
    }

    /// `name` is in lower case, with `-` between its words.
    pub(crate) fn header(&self, name: &str) -> Option<Header> {
        let fits = |it: &str| (it.strip_suffix('*')).map_or(it == name, |it| name.starts_with(it));
        self.headers.iter().find(|it| fits(&it.0)).map(|it| it.1)
    }

    pub(crate) fn kind(&self, name: &str) -> Option<&Kind> {
        self.kinds.get(name)
    }

    /// The entries that `allow` may have beside paths and headers.
    pub(crate) fn allowable(&self) -> BTreeSet<&str> {
        let is_refused = |it: &&Field| matches!(it.class, FieldClass::Diverts | FieldClass::Payer);
        let refused = self.fields.values().flatten().filter(is_refused);
        let unbilled = UNBILLED_FIELDS
            .into_iter()
            .filter(|_| !self.kinds.is_empty());
        let kinds = self.kinds.keys().map(String::as_str);
        BTreeSet::from_iter(
            kinds
                .chain(refused.map(|it| it.pattern.name()))
                .chain(unbilled),
        )
    }
}

/// True if `allow` lets every tenant read or remove whatever this path's id names.
fn opens_to_all(allows: &[Allowed], path: &PathPattern) -> bool {
    let covers = |start: &str| {
        let example = format!("{start}{}", path.example());
        allows.iter().any(|it| it.is_path(&path.method, &example))
    };
    path.after_id().is_some() && path.method != Method::POST && STARTS.into_iter().any(covers)
}
