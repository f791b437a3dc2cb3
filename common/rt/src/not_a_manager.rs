//! How a host refuses a call because it is not a manager, or is not in a cluster. The gRPC status code is not enough,
//! because other refusals use the same code.

use tonic::Status;

const MARK: &str = "shoal-not-a-manager";

pub fn status(message: impl Into<String>) -> Status {
    let mut status = Status::failed_precondition(message);
    status.metadata_mut().insert(MARK, 1.into());
    status
}

pub fn is_in(status: &Status) -> bool {
    status.metadata().contains_key(MARK)
}
