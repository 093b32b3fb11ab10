//! The files of the console, a web page that every node serves.
//!
//! They are in `assets/`, and are served as they are written: plain modules, styles and pictures, which need no build step. The
//! page knows nothing but the public HTTP API. `README.md` says how it is put together and tested.

/// One file of the page.
#[derive(Debug)]
#[non_exhaustive]
pub struct File {
    /// Its path below `assets`, from a slash on.
    name: &'static str,
    /// The value of `Content-Type`.
    pub media_type: &'static str,
    /// The value of `ETag`, which changes with the bytes.
    pub tag: &'static str,
    /// Its contents.
    pub bytes: &'static [u8],
}

/// In order of their names.
const FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

const INDEX: &str = "/index.html";

/// The file at the path of a URL: the page itself at `/`, and all that it loads below `/console/`.
pub fn file(path: &str) -> Option<&'static File> {
    let name = match path {
        "/" => INDEX,
        // The page's links are relative, so they would lead nowhere from there.
        _ => path.strip_prefix("/console").filter(|it| *it != INDEX)?,
    };
    let found = FILES.binary_search_by_key(&name, |file| file.name);
    FILES.get(found.ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_has_one_path() {
        for it in FILES {
            let below = format!("/console{}", it.name);
            let path = if it.name == INDEX { "/" } else { &below };
            assert_eq!(file(path).map(|found| found.name), Some(it.name));
            assert!(file(it.name).is_none(), "{}", it.name);
        }
        for path in [
            "/console",
            "/console/",
            "/console/index.html",
            "/console/../build.rs",
        ] {
            assert!(file(path).is_none(), "{path}");
        }
    }
}
