//! The names, costs, labels and id of a call, in one allocation that its clones and attempts share.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use weir_proto::v1::AdmitRequest;

/// A random id is drawn on first use, so that a simulated client can draw it from its seed, and a prepaid call never does.
/// Clones share it, also those that were made or changed before that.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    shared: Arc<Shared>,
    given_id: Option<Arc<String>>,
}

#[derive(Clone, Debug)]
struct Shared {
    request: AdmitRequest,
    drawn_id: OnceLock<String>,
    /// Set in a changed clone: the first of its kind, which has the id.
    original: Option<Arc<Shared>>,
}

impl Terms {
    pub(super) fn new(request: AdmitRequest) -> Terms {
        let shared = Shared {
            request,
            drawn_id: OnceLock::new(),
            original: None,
        };
        Terms {
            shared: Arc::new(shared),
            given_id: None,
        }
    }

    pub(super) fn to_mut(&mut self) -> &mut AdmitRequest {
        if Arc::strong_count(&self.shared) > 1 {
            self.shared = Arc::new(Shared {
                request: self.shared.request.clone(),
                drawn_id: OnceLock::new(),
                original: Some(self.original().clone()),
            });
        }
        &mut Arc::make_mut(&mut self.shared).request
    }

    fn original(&self) -> &Arc<Shared> {
        self.shared.original.as_ref().unwrap_or(&self.shared)
    }

    pub(super) fn set_id(&mut self, id: String) {
        self.given_id = Some(Arc::new(id));
    }

    /// `None` if it is yet to be drawn.
    pub(super) fn id(&self) -> Option<&str> {
        let id = self.given_id.as_deref();
        id.or_else(|| self.original().drawn_id.get())
            .map(String::as_str)
    }

    pub(super) fn id_or(&self, draw: impl FnOnce() -> u128) -> &str {
        match &self.given_id {
            Some(id) => id,
            None => self.original().drawn_id.get_or_init(|| hexadecimal(draw())),
        }
    }
}

impl Deref for Terms {
    type Target = AdmitRequest;

    fn deref(&self) -> &AdmitRequest {
        &self.shared.request
    }
}

impl PartialEq for Terms {
    /// Draws nothing: an id that is yet to be drawn will equal only that of its clones.
    fn eq(&self, other: &Terms) -> bool {
        let has_same_id = match (self.id(), other.id()) {
            (None, None) => Arc::ptr_eq(self.original(), other.original()),
            (own, other) => own == other,
        };
        has_same_id && self.shared.request == other.shared.request
    }
}

/// All 32 digits, in a fraction of the time that `format!` takes.
fn hexadecimal(number: u128) -> String {
    let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
    let pairs = number
        .to_be_bytes()
        .map(|byte| [digit(byte >> 4), digit(byte & 15)]);
    String::from_utf8(pairs.as_flattened().to_vec()).unwrap_or_default()
}
