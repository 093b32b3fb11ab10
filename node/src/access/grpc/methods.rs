//! What each method on the client port requires of its caller. One that is not listed is denied to everyone.

use crate::access::Method;
use crate::access::need::{CLIENT, Need};

/// The workers' methods in the package `weir.v1`, the frequent ones first. Each of the others is a [`Method`].
const METHODS: &[(&str, Need)] = &[
    ("AdmissionService/Admit", CLIENT),
    ("AdmissionService/Release", CLIENT),
    ("AdmissionService/Cancel", CLIENT),
    ("AdmissionService/Extend", CLIENT),
    ("AdmissionService/Report", CLIENT),
    ("SessionService/Session", CLIENT),
    ("LivenessService/Liveness", CLIENT),
];

/// The path of the only method of Envoy's rate limit service.
pub(crate) const ENVOY_PATH: &str = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";

/// Standard methods: load balancers have no credential, and the schema is published.
const STANDARD: &[&str] = &[
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// The operators' method at this path of HTTP/2, if it is one.
pub(crate) fn method_at(path: &str) -> Option<Method> {
    Method::named(path.strip_prefix("/weir.v1.")?)
}

impl Need {
    /// Who may call the gRPC method at this path.
    pub(in crate::access) fn of(path: &str) -> Need {
        let own = path.strip_prefix("/weir.v1.");
        match METHODS.iter().find(|(method, _)| own == Some(method)) {
            Some((_, need)) => *need,
            None if STANDARD.contains(&path) => Need::Public,
            // Envoy's method needs the role `client`, and checks that itself, because Envoy would take this layer's
            // refusal for an outage.
            None if path == ENVOY_PATH => Need::Public,
            None => method_at(path).map_or(Need::Unlisted, Method::need),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use prost_types::FileDescriptorSet;

    #[test]
    fn the_table_lists_each_method_of_the_schema_once() {
        let schema = FileDescriptorSet::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap();
        let files = schema.file.iter().filter(|it| it.package() == "weir.v1");
        let mut methods = Vec::new();
        for service in files.flat_map(|file| &file.service) {
            let names = service.method.iter().map(|method| method.name());
            methods.extend(names.map(|name| format!("{}/{name}", service.name())));
        }
        let mut listed = Vec::from_iter(METHODS.iter().map(|(method, _)| *method));
        listed.extend(Method::ALL.iter().map(|(method, _)| *method));
        methods.sort();
        listed.sort_unstable();
        assert_eq!(listed, methods);
    }
}
