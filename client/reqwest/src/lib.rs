//! Middleware that gates the requests of a `reqwest` client.
