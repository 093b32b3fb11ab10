//! Patterns for the paths and the fields of an API.

use http::Method;
use serde::Deserialize;

/// The segment of a path that has the id of something stored.
const ID: &str = "{id}";

/// A method and a path, such as `GET files/{id}/content`. A segment's `*` stands for any text before the rest of it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct PathPattern {
    pub(crate) method: Method,
    segments: Vec<String>,
}

impl TryFrom<String> for PathPattern {
    type Error = &'static str;

    fn try_from(text: String) -> Result<PathPattern, &'static str> {
        let rule =
            "a path must follow its method, as in \"POST chat/completions\" or \"GET files/{id}\"";
        let (method, path) = text.trim().split_once(char::is_whitespace).ok_or(rule)?;
        let segments = path.trim().trim_matches('/').split('/');
        let segments = Vec::from_iter(segments.map(str::to_owned));
        let is_valid = |it: &String| {
            let rest = it.strip_prefix('*').unwrap_or(it);
            it == ID || !(it.is_empty() || rest.contains(['*', '{', '}', '?', ' ']))
        };
        if !segments.iter().all(is_valid) || segments.iter().filter(|it| *it == ID).count() > 1 {
            return Err(
                "a segment of a path must be plain text, begin with its only *, or be the path's only {id}",
            );
        }
        let method = method.to_ascii_uppercase().parse().map_err(|_| rule)?;
        Ok(PathPattern { method, segments })
    }
}

impl PathPattern {
    pub(crate) fn matches(&self, method: &Method, path: &[&str]) -> bool {
        let fits = |(wanted, segment): (&String, &&str)| match wanted.strip_prefix('*') {
            Some(end) => segment.ends_with(end),
            None => wanted == ID || wanted == segment,
        };
        self.method == method
            && self.segments.len() == path.len()
            && self.segments.iter().zip(path).all(fits)
    }

    /// The number of segments after the id, if the path has one.
    pub(crate) fn after_id(&self) -> Option<usize> {
        self.segments.iter().rev().position(|it| it == ID)
    }

    /// A path that matches.
    pub(crate) fn example(&self) -> String {
        self.segments.join("/").replace(ID, "*").replace('*', "x")
    }
}

/// A field of a body: `name` anywhere, `.name` at the top, or `parent.name`. Lists between the two do not count.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct FieldPattern(String);

impl TryFrom<String> for FieldPattern {
    type Error = &'static str;

    fn try_from(text: String) -> Result<FieldPattern, &'static str> {
        let pattern = FieldPattern(text.trim().to_owned());
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"._-$".contains(&it);
        if !pattern.0.bytes().all(is_plain)
            || pattern.0.matches('.').count() > 1
            || !(1..=NAME_BYTES_MAX).contains(&folded(pattern.name()).count())
        {
            return Err(
                "a field must be written \"name\", \".name\" for the top of the body, or \"parent.name\"",
            );
        }
        Ok(pattern)
    }
}

/// The letters of a field's name that a pattern can have. The longest in any API has half as many.
pub(super) const NAME_BYTES_MAX: usize = 64;

impl FieldPattern {
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn name(&self) -> &str {
        self.0.rsplit('.').next().unwrap_or_default()
    }

    /// Empty for the top of the body, and `None` for anywhere.
    pub(super) fn parent(&self) -> Option<&str> {
        self.0.split_once('.').map(|it| it.0)
    }
}

/// A name as the most lenient server reads it. Go ignores case, also of the letters beyond ASCII that fold into it, and can ignore
/// `_` and `-`. Google takes both `snake_case` and `camelCase`.
pub(crate) fn folded(name: &str) -> impl Iterator<Item = char> {
    name.chars()
        .filter(|it| !matches!(it, '_' | '-'))
        .map(|it| match it {
            '\u{17f}' => 's',
            '\u{212a}' => 'k',
            '\u{130}' | '\u{131}' => 'i',
            other => other.to_ascii_lowercase(),
        })
}
