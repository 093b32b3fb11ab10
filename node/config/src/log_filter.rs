//! Reads log filters: the syntax of `tracing_subscriber`, without two of its traps.
//!
//! There, any word that is no level names a module, so `warning` silences the log. And a filter replaces the default as a
//! whole, so `warn` would bring back the libraries that `info` keeps quiet.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// The most that libraries log at an overall level of `info` or stricter, unless the filter names them. They report every
/// message to a peer that is down or stopping; the node says that once.
const QUIET: [(&str, LevelFilter); 4] = [
    ("openraft", LevelFilter::ERROR),
    ("openraft::raft", LevelFilter::OFF),
    ("openraft::core::heartbeat", LevelFilter::OFF),
    ("raft_engine", LevelFilter::WARN),
];

/// Beginnings of the names of the crates that log in this program, or did in a released one.
const CRATES: &[&str] = &[
    "weir",
    "openraft",
    "raft_engine",
    "sled",
    "h2",
    "hyper",
    "reqwest",
    "tonic",
    "tower",
    "tracing",
];

/// Words with which other programs set the level.
const FOREIGN: &[&str] = &[
    "level",
    "warning",
    "err",
    "fatal",
    "critical",
    "notice",
    "information",
    "verbose",
];

/// Why a text is not a filter.
#[derive(Debug, thiserror::Error)]
#[error(
    "is not a filter: {0:?} is neither a level (off, error, warn, info, debug, trace) nor a module with one, as in \
     \"warn,weir_raft=debug\""
)]
pub struct FilterError(String);

/// Reads directives separated by commas; without any, only errors are logged.
///
/// # Errors
/// A directive is malformed, or was evidently meant as the overall level and is none.
pub fn parse(text: &str) -> Result<EnvFilter, FilterError> {
    let mut given: Vec<&str> = weir_text::list::items(text).collect();
    if given.is_empty() {
        given.push("error");
    }
    let overall = given.iter().rev().find_map(|it| it.parse().ok());
    let quiet = match overall {
        Some(level) if level <= LevelFilter::INFO => quiet_libraries(level, &given),
        Some(_) => Vec::new(),
        None => {
            check_modules(&given)?;
            Vec::new()
        }
    };
    let mut all = quiet.iter().map(String::as_str).chain(given);
    all.try_fold(EnvFilter::default(), |filter, text| {
        let directive = text.parse().map_err(|_| FilterError(text.to_owned()))?;
        Ok(filter.add_directive(directive))
    })
}

/// Directives for the libraries that are not among the `given` ones.
fn quiet_libraries(overall: LevelFilter, given: &[&str]) -> Vec<String> {
    let is_named = |library: &str| {
        let mut modules = given.iter().filter(|it| !it.contains('['));
        modules.any(|it| library.starts_with(module_of(it)))
    };
    QUIET
        .into_iter()
        .filter(|(library, _)| !is_named(library))
        .map(|(library, most)| format!("{library}={}", most.min(overall)))
        .collect()
}

/// Checks a filter without an overall level, which logs nothing but the modules that it names.
fn check_modules(given: &[&str]) -> Result<(), FilterError> {
    // Modules match by prefix. Unlike packages, none has a hyphen.
    let exists = |module: &str| {
        !module.contains('-')
            && CRATES
                .iter()
                .any(|name| module.starts_with(name) || name.starts_with(module))
    };
    let is_foreign = |module: &str| FOREIGN.iter().any(|it| it.eq_ignore_ascii_case(module));
    let silent = !given.iter().any(|it| exists(module_of(it)));
    match given.iter().find(|it| silent || is_foreign(module_of(it))) {
        Some(wrong) => Err(FilterError((*wrong).to_owned())),
        None => Ok(()),
    }
}

/// The first part of `module[span]=level`; empty if the directive applies to a span in any module.
fn module_of(directive: &str) -> &str {
    directive.split(['=', '[']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    const HEARTBEAT: &str = "openraft::core::heartbeat::worker";

    fn logs(filter: &str, module: &str, level: Level) -> bool {
        let targets: Targets = parse(filter).unwrap().to_string().parse().unwrap();
        targets.would_enable(module, &level)
    }

    #[test]
    fn a_stricter_level_never_logs_more() {
        let filters = ["off", "error", "warn", "info", "debug", "trace"];
        for module in [
            "weir_node",
            "openraft::replication",
            HEARTBEAT,
            "raft_engine",
        ] {
            for level in [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG] {
                let logged = filters.map(|filter| logs(filter, module, level));
                assert!(logged.is_sorted(), "{module} at {level}: {logged:?}");
                assert_eq!((logged[0], logged[5]), (false, true), "{module} at {level}");
            }
        }
    }

    #[test]
    fn libraries_are_quiet_unless_they_are_named() {
        #[rustfmt::skip]
        let cases = [
            ("warn,weir_raft=debug", "openraft::replication", Level::WARN, false),
            ("warn,weir_raft=debug", "openraft::replication", Level::ERROR, true),
            ("warn,weir_raft=debug", HEARTBEAT, Level::ERROR, false),
            ("warn, weir_raft=debug", "weir_raft::log", Level::DEBUG, true),
            ("warn,openraft=info", HEARTBEAT, Level::INFO, true),
            ("warn,openraft::core=info", HEARTBEAT, Level::INFO, true),
            ("warn,openraft::core=info", "openraft::replication", Level::WARN, false),
            ("weir_node=info", "openraft::replication", Level::ERROR, false),
            ("", "weir_node", Level::ERROR, true),
            ("", "weir_node", Level::WARN, false),
        ];
        for (filter, module, level, expected) in cases {
            assert_eq!(logs(filter, module, level), expected, "{filter}: {module}");
        }
    }

    #[test]
    fn a_mistaken_level_is_refused_with_the_list_of_levels() {
        for filter in [
            "warning",
            "weir-raft=debug",
            "level=info",
            "level = info",
            "inof",
            "WARNING,weir_raft=debug",
            "info,weir_raft=warning",
        ] {
            let error = parse(filter).unwrap_err().to_string();
            assert!(error.contains("error, warn, info"), "{filter}: {error}");
        }
    }

    #[test]
    fn every_kind_of_directive_is_accepted() {
        for filter in [
            "WARN",
            "3",
            "info,",
            "weir_raft",
            "h2=debug",
            "info,absent=debug",
            "weir=info,absent=debug",
            "[receive]=debug",
            "warn,weir_node[receive{rpc=admit}]=debug",
        ] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
    }
}
