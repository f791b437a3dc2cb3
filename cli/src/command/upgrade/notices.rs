//! What a cluster will notice of this release, and how to prepare for it. It is decided from what the managers of the last
//! release answer, so it can be shown before any host changes.
//!
//! Each rule of this release that changes something that runs adds its notices to [`of_cluster`]. The next release removes them.

use serde::Serialize;
use shoal_proto::pb;
use std::fmt;

/// How many subjects the text of a notice names. Its JSON has all.
const SHOWN_SUBJECTS: usize = 20;

/// One change, with all that it concerns.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Notice {
    /// The names of services, routes or hosts, sorted.
    subjects: Vec<String>,
    change: String,
    /// It has the command or the line of a Compose file.
    preparation: String,
}

impl Notice {
    /// `None` if the change concerns nothing.
    fn new(mut subjects: Vec<String>, change: &str, preparation: &str) -> Option<Self> {
        subjects.sort();
        (!subjects.is_empty()).then(|| Self {
            subjects,
            change: change.to_owned(),
            preparation: preparation.to_owned(),
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subjects, change, preparation } = self;
        let (shown, others) = subjects.split_at(subjects.len().min(SHOWN_SUBJECTS));
        f.write_str(&shown.join(", "))?;
        if !others.is_empty() {
            write!(f, " and {} more", others.len())?;
        }
        write!(f, ": {change}; {preparation}")
    }
}

/// `services` are those that the user may see.
pub(super) fn of_cluster(services: &[pb::Service]) -> Vec<Notice> {
    Vec::from_iter(of_client_addresses(services))
}

fn of_client_addresses(services: &[pb::Service]) -> Option<Notice> {
    let publishing = services.iter().flat_map(|service| &service.spec).filter(|spec| !spec.publish.is_empty());
    Notice::new(
        publishing.map(|spec| spec.name.clone()).collect(),
        "at published ports, a program of the host comes from the overlay's gateway instead of 240.0.0.0/4, and an IPv6 \
         client of an IPv4-only task from 192.88.99.254 instead of 247.255.255.254",
        "if an application lists the old addresses, add the new ones",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(name: &str, ports: usize) -> pb::Service {
        let publish = vec![pb::Publish::default(); ports];
        let spec = pb::ServiceSpec { name: name.to_owned(), publish, ..Default::default() };
        pb::Service { spec: Some(spec), ..Default::default() }
    }

    #[test]
    fn only_services_with_published_ports_are_listed() {
        assert_eq!(of_cluster(&[service("worker", 0)]), []);
        let notices = of_cluster(&[service("web", 2), service("worker", 0), service("db", 1)]);
        assert_eq!(Vec::from_iter(notices.iter().map(|notice| notice.subjects.join(" "))), ["db web"]);
    }

    #[test]
    fn thousands_of_services_share_one_short_line() {
        let services = Vec::from_iter((0..5_000).map(|index| service(&format!("shop_{index}"), 1)));
        let [notice] = &of_cluster(&services)[..] else { panic!("expected one notice") };
        let line = notice.to_string();
        assert!(notice.subjects.len() == 5_000 && line.contains(" and 4980 more: ") && line.len() < 600, "{line}");
    }
}
