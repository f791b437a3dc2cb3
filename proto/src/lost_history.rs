//! How managers refuse a host whose history they do not have.
//!
//! The code stands at the beginning of the message, because that is where managers and hosts look for it.

use shoal_common::finding::Code;
use tonic::Status;

pub fn refusal(why: &str) -> Status {
    Status::unavailable(format!("{}: {why}", Code::HistoryLost))
}

pub fn is_in(status: &Status) -> bool {
    status.message().split_once(": ").is_some_and(|(code, _)| code == Code::HistoryLost.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_keeps_the_form_of_release_0_4_and_a_mention_of_its_code_is_none() {
        assert_eq!(refusal("why").message(), "HistoryLost: why");
        assert!(is_in(&refusal("why")) && !is_in(&Status::unavailable("host HistoryLost: it is down")));
    }
}
