//! Tells whoever starts a node what its join waits for, which may take minutes.

tokio::task_local! {
    static OBSERVER: Box<dyn Fn(Option<String>) + Send + Sync>;
}

/// Runs `start`, the future of a node's start. While that waits to join, `observer` is called with the member that was
/// asked last and what came of it, as a sentence for operators; when the wait ends, with `None`.
pub fn observe<F: Future>(
    start: F,
    observer: impl Fn(Option<String>) + Send + Sync + 'static,
) -> impl Future<Output = F::Output> {
    OBSERVER.scope(Box::new(observer), start)
}

/// A wait to join, which ends when this is dropped.
pub(crate) struct Waiting(());

impl Waiting {
    pub(crate) fn begin(members: &[String]) -> Waiting {
        report(Some(format!("no answer yet from {}", members.join(", "))));
        Waiting(())
    }

    pub(crate) fn answered(&self, address: &str, why: &str) {
        report(Some(format!("{address}: {why}")));
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        report(None);
    }
}

fn report(why: Option<String>) {
    // Fails if nobody observes.
    let _ = OBSERVER.try_with(|observer| observer(why));
}
