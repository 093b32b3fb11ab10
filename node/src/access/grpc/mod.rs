//! Access control for gRPC on the client port. The `layer` looks up each call in the table of `methods` and verifies its
//! credential before the message is read. It leaves the caller in the request's extensions, where a service finds it with
//! the help of `convert`.

mod convert;
pub(super) mod layer;
pub(super) mod methods;

pub(crate) use self::convert::credential_of;
pub(crate) use self::layer::Checked;
pub(crate) use self::methods::{ENVOY_PATH, method_at};
