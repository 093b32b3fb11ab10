//! The operators' methods, and who may call each, from the table in `proto/src/operators.rs`. Every frontend is judged by it.

use super::need::{self, Need};
use super::rights::Role;
use super::{Access, Caller};
use weir_proto::error::{Reason, WireError};

macro_rules! methods {
    ($(service $service:ident in $module:ident::$server:ident, takes $takes:ident, gives $gives:ident {$(
        rpc $method:ident $request:tt -> $response:ident by $function:ident, needs $need:ident, size $size:ident $(, client $client:tt)?;
        $(http $verb:ident $path:literal $way:ident $answer:ident $required:tt;)*
    )+})+ $(stream $stream_service:ident $stream:ident, needs $stream_need:ident;)*) => {
        methods! { $($($service / $method: $need;)+)+ $($stream_service / $stream: $stream_need;)* }
    };
    ($($service:ident / $method:ident: $need:ident;)+) => {
        /// Something that an operator can ask of a node, under its name in the schema.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method {
            $($method,)+
        }

        impl Method {
            /// Each method after its `Service/Method`.
            pub(super) const ALL: &[(&str, Method)] =
                &[$((concat!(stringify!($service), "/", stringify!($method)), Method::$method),)+];

            /// The method's name as `Service/Method`.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Method::$method => concat!(stringify!($service), "/", stringify!($method)),)+
                }
            }

            /// Who may call the method while access control is on.
            pub(super) fn need(self) -> Need {
                match self {
                    $(Method::$method => need::$need,)+
                }
            }
        }
    };
}

weir_proto::operator_methods!(methods);

impl Method {
    /// The method with this `Service/Method`.
    pub(crate) fn named(name: &str) -> Option<Method> {
        let found = Method::ALL.iter().find(|(known, _)| *known == name);
        found.map(|(_, method)| *method)
    }

    /// True if a node cannot serve the method before it belongs to a cluster. The methods of cluster admins and of keys would wait
    /// for that and then act unchecked; the others would describe a cluster that does not exist.
    pub(super) fn needs_catalog(self) -> bool {
        self.need().roles() == [Role::ClusterAdmin]
            || matches!(self, Method::WhoAmI | Method::ListMembers)
            || self.name().starts_with("KeysService/")
    }
}

impl Access {
    /// Checks that a caller may call a method, by this node's copy of the policy as it is now. Returns the caller with its
    /// rights in that copy, so that one that a frontend has kept does not outlive its token or its role.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` or `FORBIDDEN`; `NO_QUORUM` if the method needs a cluster and this node belongs to none yet.
    pub(crate) fn authorize(&self, caller: &Caller, method: Method) -> Result<Caller, WireError> {
        if self.cannot_serve(method) {
            return Err(not_founded());
        }
        let (verifier, need) = (self.verifier(), method.need());
        if verifier.exempts(&caller.credential, need) {
            return Caller::without_rights(caller.credential.clone());
        }
        Ok(Caller {
            freshness: caller.freshness.clone(),
            ..verifier.verify(caller.credential.clone(), need)?
        })
    }

    /// True if the method needs a cluster, and this node belongs to none yet.
    pub(super) fn cannot_serve(&self, method: Method) -> bool {
        let groups = &self.groups;
        // Founders that wait for each other know all members. One that the others have founded without may not.
        let is_left_out =
            || groups.catalog().is_behind() || !groups.refused_by().borrow().is_empty();
        !groups.is_founded()
            && (method.needs_catalog() || (method == Method::Routes && is_left_out()))
    }
}

/// An empty node knows no policy, and no members but those of its configuration.
pub(super) fn not_founded() -> WireError {
    let message = "this node does not belong to a cluster yet; nothing happened";
    WireError::new(Reason::NoQuorum, message)
}
