//! The connection to the cluster that all pages share. When it fails, it is opened again, to any manager of the context.

use shoal_client::Client;
use std::time::Duration;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout},
};

use crate::{
    connection::Connection,
    failure::{Exit, Failure},
};

/// The least time between two attempts, however many pages ask for one.
const PAUSE: Duration = Duration::from_secs(2);
/// Time to pass over several managers that are off.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Link {
    destination: Connection,
    client: watch::Sender<Client>,
    /// When the last attempt has ended, and how.
    attempt: Mutex<Option<(Instant, Result<(), String>)>>,
}

impl Link {
    pub(super) fn new(destination: &Connection, client: Client) -> Self {
        Self { destination: destination.again(), client: watch::Sender::new(client), attempt: Mutex::default() }
    }

    /// Runs `work` until it ends, or until the connection is replaced. A call to a manager that is off would never end.
    pub(super) async fn with<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        work: impl FnOnce(Client) -> F,
    ) -> Result<T, Failure> {
        let mut clients = self.client.subscribe();
        let client = clients.borrow_and_update().clone();
        tokio::select! {
            done = work(client) => done,
            _ = clients.changed() => Err(Failure::new(Exit::NoManager, "the connection was opened again")),
        }
    }

    pub(super) fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    /// Replaces the connection, unless another page has just tried that. After a failure, the present one stays.
    pub(super) async fn renew(&self) -> Result<(), String> {
        let mut attempt = self.attempt.lock().await;
        if let Some((_, result)) = attempt.as_ref().filter(|(at, _)| at.elapsed() < PAUSE) {
            return result.clone();
        }
        let destination = self.destination.again();
        let connect = async { Ok::<_, Failure>(destination.client_for_diagnosis().await??) };
        let connected = timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(|_| Err(no_answer()));
        let result = connected.map(|client| drop(self.client.send_replace(client))).map_err(|it| it.message);
        attempt.insert((Instant::now(), result)).1.clone()
    }
}

pub(super) fn no_answer() -> Failure {
    Failure::new(Exit::NoManager, "no manager answers")
}
