//! The value of `socket-group`.

use nix::unistd::{self, Gid};
use std::{fmt, io, str::FromStr};

/// A group by name or by id. A name is looked up when it is used, because the file may be checked before the group
/// exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Group {
    Id(Gid),
    Name(String),
}

impl Group {
    pub(crate) fn id(&self) -> io::Result<Gid> {
        match self {
            Self::Id(id) => Ok(*id),
            Self::Name(name) => match unistd::Group::from_name(name)? {
                Some(group) => Ok(group.gid),
                None => Err(io::Error::new(io::ErrorKind::NotFound, format!("this host has no group {name}"))),
            },
        }
    }
}

impl FromStr for Group {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_name = !text.starts_with('-')
            && !text.chars().all(|c| c.is_ascii_digit())
            && !text.contains(|c: char| c.is_control() || matches!(c, ':' | ','));
        match text.parse() {
            // For chown(2), the highest number means "leave it as it is".
            Ok(id) if id < u32::MAX => Ok(Self::Id(Gid::from_raw(id))),
            _ if is_name => Ok(Self::Name(text.to_owned())),
            _ => Err("expected the name or the number of one group"),
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_a_name_or_a_number() {
        let id = |text: &str| text.parse::<Group>().unwrap().id().map(Gid::as_raw);
        assert_eq!((id("root").unwrap(), id("4242").unwrap()), (0, 4242));
        assert_eq!(id("no-such-group").unwrap_err().to_string(), "this host has no group no-such-group");
        for bad in ["", "-1", "4294967295", "99999999999", "a,b", "a\n"] {
            assert!(bad.parse::<Group>().is_err(), "{bad}");
        }
    }
}
