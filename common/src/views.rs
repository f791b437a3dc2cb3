//! Views: the cluster's DNS names in the schemas of other orchestrators. With a view, programs that were written for
//! Kubernetes or Mesos find their peers. A view is off until a user turns it on.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::{Invalid, node::hostname};

/// The domain below which a view has its names: in lower case, without a dot at the end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Domain(String);

impl Domain {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is the same domain as `other`, or below it.
    fn is_within(&self, other: &Domain) -> bool {
        self.0.strip_suffix(&other.0).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}

impl FromStr for Domain {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let name = hostname(text.strip_suffix('.').unwrap_or(text)).map_err(|invalid| invalid.at("domain"))?;
        Ok(Self(name.to_ascii_lowercase()))
    }
}

impl TryFrom<String> for Domain {
    type Error = Invalid;
    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

impl From<Domain> for String {
    fn from(domain: Domain) -> Self {
        domain.0
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// The views that are on, and their domains. As text: `kubernetes=cluster.local,mesos=mesos`. Without `=` a view has the
/// domain that is usual for it. The empty text turns all of them off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Views {
    /// The domain for Kubernetes' DNS schema, version 1.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Domain>,
    /// The domain for the names of Mesos-DNS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesos: Option<Domain>,
}

impl Views {
    pub fn is_off(&self) -> bool {
        *self == Self::default()
    }
}

const EXPECTED: &str = "kubernetes, mesos or both, separated by a comma, each with an optional domain, as in \
                        kubernetes=cluster.local,mesos=mesos";

impl FromStr for Views {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let mut views = Self::default();
        if text.is_empty() {
            return Ok(views);
        }
        for view in text.split(',') {
            let (schema, domain) = view.split_once('=').map_or((view, None), |(schema, domain)| (schema, Some(domain)));
            let (chosen, usual) = match schema {
                "kubernetes" => (&mut views.kubernetes, "cluster.local"),
                "mesos" => (&mut views.mesos, "mesos"),
                _ => return Err(Invalid::new("names", view, EXPECTED)),
            };
            let domain = domain.unwrap_or(usual).parse().map_err(|invalid: Invalid| invalid.at(schema))?;
            if chosen.replace(domain).is_some() {
                return Err(Invalid::new("names", text, format!("{schema} only once")));
            }
        }
        if let (Some(one), Some(other)) = (&views.kubernetes, &views.mesos)
            && (one.is_within(other) || other.is_within(one))
        {
            return Err(Invalid::new("names", text, "two domains, neither inside the other"));
        }
        Ok(views)
    }
}

impl fmt::Display for Views {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let views = [("kubernetes", &self.kubernetes), ("mesos", &self.mesos)];
        let on = views.into_iter().filter_map(|(schema, domain)| Some(format!("{schema}={}", domain.as_ref()?)));
        f.pad(&on.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_has_its_usual_domain_or_the_users() {
        for (text, read) in [
            ("", ""),
            ("kubernetes", "kubernetes=cluster.local"),
            ("kubernetes=K8s.Example.", "kubernetes=k8s.example"),
            ("mesos", "mesos=mesos"),
            ("mesos=dcos,kubernetes", "kubernetes=cluster.local,mesos=dcos"),
            ("mesos=local,kubernetes=xlocal", "kubernetes=xlocal,mesos=local"),
        ] {
            let views: Views = text.parse().unwrap();
            assert_eq!(views.to_string(), read, "{text}");
            assert_eq!(read.parse(), Ok(views), "{text}");
        }
    }

    #[test]
    fn a_wrong_view_is_refused_with_what_would_be_right() {
        for (text, field, expected) in [
            ("swarm", "names", "kubernetes, mesos or both"),
            ("Kubernetes", "names", "kubernetes, mesos or both"),
            ("mesos,", "names", "kubernetes, mesos or both"),
            ("kubernetes=", "kubernetes", "a host name"),
            ("mesos=a..b", "mesos", "a host name"),
            ("mesos,mesos=dcos", "names", "mesos only once"),
            ("kubernetes=mesos,mesos", "names", "neither inside the other"),
            ("kubernetes=k8s.mesos,mesos", "names", "neither inside the other"),
        ] {
            let invalid = text.parse::<Views>().unwrap_err();
            assert!(invalid.field == field && invalid.reason.contains(expected), "{text}: {invalid}");
        }
    }
}
