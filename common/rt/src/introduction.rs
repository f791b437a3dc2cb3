//! How a host says which machine it is, and how managers answer a copy.
//!
//! The introduction is a word of the header `user-agent`, which is the only one that a channel adds to all of its calls. So no
//! call can forget it.

use shoal_common::machine::Introduction;
use tonic::{Status, codegen::http::HeaderMap};

const PRODUCT: &str = "shoal ";
const COPIED_IN: &str = "shoal-copied-in";

pub(crate) fn user_agent(introduction: &Introduction) -> String {
    format!("{PRODUCT}{}", serde_json::to_string(introduction).expect("it has only numbers and an address"))
}

/// Hosts of earlier releases send none.
pub fn of_call(headers: &HeaderMap) -> Option<Introduction> {
    let rest = headers.get("user-agent")?.to_str().ok()?.strip_prefix(PRODUCT)?;
    serde_json::from_str(rest.split(' ').next()?).ok()
}

/// The refusal for a copy that the log has recorded in this boot. It counts as no answer, so commands on the copy fall back to
/// what that host knows.
pub fn refuse_copy(boot: u64, message: String) -> Status {
    let mut status = Status::unavailable(message);
    status.metadata_mut().insert(COPIED_IN, boot.into());
    status
}

/// The boot of [`refuse_copy`], if the status is one.
pub fn copied_in(status: &Status) -> Option<u64> {
    status.metadata().get(COPIED_IN)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::machine::Machine;

    #[test]
    fn an_introduction_is_found_before_the_words_that_tonic_adds() {
        let machine = Some(Machine { boot: u64::MAX, address: "[2001:db8::1]:2377".parse().unwrap() });
        let introduction = Introduction { machine, ..Default::default() };
        let read =
            |text: String| of_call(&HeaderMap::from_iter([("user-agent".parse().unwrap(), text.parse().unwrap())]));
        assert_eq!(read(format!("{} tonic/0.14", user_agent(&introduction))), Some(introduction));
        assert_eq!(read("tonic/0.14".to_owned()), None);
    }
}
