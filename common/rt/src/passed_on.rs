//! How a manager asks one of its hosts to connect to another manager. The host does so at once, because unlike a failed
//! manager, this one loses only a few hosts at a time.

use tonic::Status;

const KEY: &str = "shoal-passed-on";

pub fn status() -> Status {
    let mut status = Status::unavailable("this manager serves more than its share of hosts: connect to another one");
    status.metadata_mut().insert(KEY, 1.into());
    status
}

pub fn is_in(status: &Status) -> bool {
    status.metadata().contains_key(KEY)
}
