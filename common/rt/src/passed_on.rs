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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_tells_this_request_from_a_failure_with_the_same_code() {
        let received = |sent: Status| Status::from_header_map(sent.into_http::<()>().headers()).unwrap();
        assert!(is_in(&received(status())));
        assert!(!is_in(&received(Status::new(status().code(), status().message()))));
    }
}
