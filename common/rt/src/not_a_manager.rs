//! How a host refuses a call because it is no manager, or is in no cluster. The status code alone does not say that:
//! refusals that are about an object have the same one.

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
