//! `rows` drives the real rules by hand; `shelf` needs a node that leads.

mod rows;
mod shelf;
