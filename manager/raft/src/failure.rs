//! Records the first fatal error of a member.

use std::sync::Arc;

use crate::rt::{self, watch};

/// Holds the first error that was noted, such as the first failed sync in a directory. Clones share it.
#[derive(Debug, Clone)]
pub struct Failure(Arc<watch::Sender<Option<String>>>);

impl Default for Failure {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Failure {
    pub(crate) fn note(&self, why: String) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(why);
            is_first
        });
    }

    pub fn get(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Resolves when an error has been noted, in any thread.
    pub(crate) async fn happened(&self) -> String {
        let mut noted = self.0.subscribe();
        loop {
            let first = noted.borrow_and_update().clone();
            if let Some(why) = first {
                return why;
            }
            if noted.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Starts a task that the member cannot work without. Its panic is noted here.
    pub(crate) fn own(&self, what: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let defect = self.clone();
        rt::spawn(async move {
            if let Err(panic) = shoal_rt::tasks::caught(future).await {
                defect.note(format!("the task \"{what}\" has ended: {panic}"));
            }
        });
    }
}

#[cfg(all(test, not(feature = "sim")))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_of_an_owned_task_is_noted() {
        let defect = Failure::default();
        let beyond = |text: &'static str, index: usize| async move { assert!(text.as_bytes()[index] > 0) };
        defect.own("leadership", beyond("abc", 1));
        defect.own("space", beyond("abc", 3));
        let why = defect.happened().await;
        assert!(why.starts_with("the task \"space\" has ended: it panicked: index out of bounds"), "{why}");
    }
}
