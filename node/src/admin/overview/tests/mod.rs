//! `rows` drives the real rules by hand; `cache` needs a node that leads.

mod cache;
mod rows;
