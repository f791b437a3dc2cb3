//! Passes the bytes of a WebSocket.

use hyper::upgrade::{OnUpgrade, Parts};
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use tokio::{io::AsyncWriteExt as _, time::sleep};

use crate::{
    activity::{CHECK_EVERY, now_ms},
    budget::Account,
    upstream::Upstream,
};

/// Runs until one end closes the connection, or it is overdue or evicted.
pub(crate) async fn run((client, task): (OnUpgrade, OnUpgrade), account: Arc<Account>) {
    let _charge = account.charge_tunnel();
    account.activity.upgrade();
    let copied = async {
        let (client, task) = tokio::try_join!(client, task).ok()?;
        // From here on, a failed write must end the connection.
        let Parts { io, read_buf, .. } = task.downcast::<TokioIo<Upstream>>().ok()?;
        let mut client = TokioIo::new(client);
        client.write_all(&read_buf).await.and(client.flush().await).ok()?;
        drop(read_buf);
        tokio::io::copy_bidirectional(&mut client, &mut io.into_inner().stream).await.ok()
    };
    let overdue = async {
        while !account.activity.is_overdue(now_ms()) {
            sleep(CHECK_EVERY).await;
        }
    };
    tokio::select! {
        _ = copied => {}
        () = overdue => {}
        () = account.evicted.cancelled() => {}
    }
}
