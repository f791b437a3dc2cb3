//! The variables `CNI_…` (section 2, "Parameters").

use std::ffi::OsStr;

use shoal_common::{Invalid, LinkName, MacAddr};

use super::{Code, Failure};
use crate::addresses::Addresses;

/// The variables that Shoal uses. An empty one counts as absent.
///
/// They are checked when a request needs them: for VERSION, Podman sets some of them to `dummy`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    pub command: Option<String>,
    pub container: Option<String>,
    pub netns: Option<String>,
    pub link: Option<String>,
    pub args: Option<String>,
}

impl Environment {
    /// Picks the variables from `std::env::vars_os()`. Bytes that are not UTF-8 are replaced, and so refused later.
    pub fn of<K: AsRef<OsStr>, V: AsRef<OsStr>>(variables: impl IntoIterator<Item = (K, V)>) -> Self {
        let mut environment = Self::default();
        for (name, value) in variables {
            let field = match name.as_ref().to_str() {
                Some("CNI_COMMAND") => &mut environment.command,
                Some("CNI_CONTAINERID") => &mut environment.container,
                Some("CNI_NETNS") => &mut environment.netns,
                Some("CNI_IFNAME") => &mut environment.link,
                Some("CNI_ARGS") => &mut environment.args,
                _ => continue,
            };
            *field = Some(value.as_ref().to_string_lossy().into_owned()).filter(|value| !value.is_empty());
        }
        environment
    }

    pub(super) fn container(&self) -> Result<String, Failure> {
        let id = self.container.as_deref().unwrap_or_default();
        let fits = id.starts_with(|c: char| c.is_ascii_alphanumeric())
            && id.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        let expected = "a container's id: letters, digits, '_', '.' and '-', beginning with a letter or digit";
        if fits { Ok(id.to_owned()) } else { Err(bad("CNI_CONTAINERID", id, expected)) }
    }

    pub(super) fn link(&self) -> Result<LinkName, Failure> {
        let link = self.link.as_deref().unwrap_or_default();
        link.parse().map_err(|invalid: Invalid| refusal(invalid.at("CNI_IFNAME")))
    }

    /// `CNI_NETNS`. The path must be absolute, because the daemon opens it from another working directory.
    pub(super) fn netns(&self) -> Result<String, Failure> {
        let netns = self.netns.as_deref().unwrap_or_default();
        let expected = "the absolute path of a network namespace";
        if netns.starts_with('/') { Ok(netns.to_owned()) } else { Err(bad("CNI_NETNS", netns, expected)) }
    }

    /// `IP` in `CNI_ARGS`: one address, or several with commas between them.
    pub(super) fn addresses(&self) -> Result<Addresses, Failure> {
        Addresses::read("IP in CNI_ARGS", self.arg("IP").unwrap_or_default().split(',')).map_err(refusal)
    }

    pub(super) fn mac(&self) -> Result<Option<MacAddr>, Failure> {
        let mac = self.arg("MAC").map(str::parse).transpose();
        mac.map_err(|invalid: Invalid| refusal(invalid.at("MAC in CNI_ARGS")))
    }

    /// A value in `CNI_ARGS`, which has the form `KEY=VALUE;KEY=VALUE`.
    pub(super) fn arg(&self, key: &str) -> Option<&str> {
        let mut pairs = self.args.as_deref()?.split(';').filter_map(|pair| pair.split_once('='));
        pairs.find(|(other, value)| other.trim() == key && !value.is_empty()).map(|(_, value)| value.trim())
    }
}

pub(super) fn bad(variable: &str, value: &str, expected: &str) -> Failure {
    refusal(Invalid::new(variable, value, expected))
}

fn refusal(invalid: Invalid) -> Failure {
    Failure::new(Code::Environment, invalid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn a_variable_that_a_request_needs_is_checked() {
        let of = |name: &str, value: &str| Environment::of([(name, value), ("PATH", "/bin")]);
        for good in ["5c24", "default-web_1.x"] {
            assert_eq!(of("CNI_CONTAINERID", good).container(), Ok(good.to_owned()));
        }
        for bad in ["", "-a", "a/b", "a b", "ä"] {
            assert_eq!(of("CNI_CONTAINERID", bad).container().unwrap_err().code, Code::Environment, "{bad}");
        }
        assert_eq!(of("CNI_IFNAME", "eth0").link().unwrap().as_str(), "eth0");
        for bad in ["", "a/b", "a234567890123456"] {
            assert!(of("CNI_IFNAME", bad).link().unwrap_err().message.starts_with("CNI_IFNAME: "), "{bad}");
        }
        assert_eq!(of("CNI_NETNS", "/proc/7/ns/net").netns(), Ok("/proc/7/ns/net".to_owned()));
        for bad in ["", "dummy"] {
            assert!(of("CNI_NETNS", bad).netns().unwrap_err().message.contains("absolute path"), "{bad}");
        }
    }

    #[test]
    fn bytes_that_are_not_utf_8_are_refused_and_not_dropped() {
        let environment = Environment::of([(OsStr::new("CNI_CONTAINERID"), OsStr::from_bytes(b"a\xff"))]);
        assert!(environment.container().is_err() && environment.container.is_some());
    }

    #[test]
    fn an_argument_is_found_in_any_order() {
        let args = |text| Environment { args: Some(String::from(text)), ..Environment::default() };
        assert_eq!(args("IgnoreUnknown=1;IP=10.0.1.7;MAC=").arg("IP"), Some("10.0.1.7"));
        assert_eq!(args("IgnoreUnknown=1;IP=10.0.1.7;MAC=").arg("MAC"), None);
        assert_eq!(args(";IP;X=IP=7").arg("IP"), None);
        assert_eq!(Environment::default().arg("IP"), None);
    }
}
