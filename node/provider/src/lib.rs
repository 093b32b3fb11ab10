//! Profiles of providers, and the parser of their responses.
