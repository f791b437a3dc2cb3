//! Users, what they are granted, and on whose behalf a call is made.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr, str::FromStr, time::Duration};

use crate::{Invalid, Name, NodeId, UserId, WorkloadId};

/// A role (view, deploy, admin), or an extra permission that reaches outside the stacks for which a role is granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// Read lists, details, events and logs, but no secret, token or key.
    View,
    /// Change what runs, and execute commands in it.
    Deploy,
    /// Do everything, which includes managing hosts, users, keys, backups and the cluster's settings.
    Admin,
    /// Use the networks, secrets, configs and volumes of the granted stacks in the services of other stacks.
    Use,
    /// Mount paths of the host, and volumes with options of mount(8).
    Mounts,
    Devices,
    /// Give a container more than the default privileges: `--privileged`, capabilities, no seccomp, another AppArmor
    /// profile.
    Capabilities,
    /// Use the host's namespaces, and networks on the host's interfaces.
    Host,
    /// Give a container a socket at which it reads Docker's API, which shows all stacks.
    DockerApi,
    /// Load, tag and remove the images of hosts, which all stacks share.
    Images,
}

impl Right {
    pub const ALL: [Self; 10] = [
        Self::View,
        Self::Deploy,
        Self::Admin,
        Self::Use,
        Self::Mounts,
        Self::Devices,
        Self::Capabilities,
        Self::Host,
        Self::DockerApi,
        Self::Images,
    ];

    fn word(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Deploy => "deploy",
            Self::Admin => "admin",
            Self::Use => "use",
            Self::Mounts => "mounts",
            Self::Devices => "devices",
            Self::Capabilities => "capabilities",
            Self::Host => "host",
            Self::DockerApi => "docker-api",
            Self::Images => "images",
        }
    }

    pub fn includes(self, other: Self) -> bool {
        self == other || self == Self::Admin || (self == Self::Deploy && matches!(other, Self::View | Self::Use))
    }

    /// Whether this right concerns the whole cluster, so that it cannot be limited to some stacks.
    pub fn is_global(self) -> bool {
        matches!(self, Self::Admin | Self::Images)
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// The stacks that a grant applies to, including those that are created later.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Stacks {
    /// All stacks: `*`.
    All,
    /// The stacks whose names have this prefix: `shop*`.
    Beginning(String),
    Named(Name),
}

impl Stacks {
    pub fn contain(&self, stack: &str) -> bool {
        match self {
            Self::All => true,
            Self::Beginning(beginning) => stack.starts_with(beginning),
            Self::Named(name) => name.as_str() == stack,
        }
    }

    /// Whether some stack is among both.
    pub fn overlap(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::All, _) | (_, Self::All) => true,
            (Self::Named(name), other) | (other, Self::Named(name)) => other.contain(name.as_str()),
            (Self::Beginning(a), Self::Beginning(b)) => a.starts_with(b) || b.starts_with(a),
        }
    }
}

impl FromStr for Stacks {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let stacks = match s.strip_suffix('*') {
            Some("") => Some(Self::All),
            Some(beginning) => {
                format!("{beginning}a").parse::<Name>().ok().map(|_| Self::Beginning(beginning.to_owned()))
            }
            None => s.parse().ok().map(Self::Named),
        };
        stacks.ok_or_else(|| Invalid::new("stack", s, "a name such as shop, a prefix such as shop*, or *"))
    }
}

impl fmt::Display for Stacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("*"),
            Self::Beginning(beginning) => write!(f, "{beginning}*"),
            Self::Named(name) => name.fmt(f),
        }
    }
}

impl TryFrom<String> for Stacks {
    type Error = Invalid;

    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Stacks> for String {
    fn from(stacks: Stacks) -> Self {
        stacks.to_string()
    }
}

/// A right for some stacks, such as `deploy:shop*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Grant {
    pub right: Right,
    pub stacks: Stacks,
}

impl FromStr for Grant {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = |expected: &str| Invalid::new("grant", s, expected);
        let (word, stacks) = s.split_once(':').map_or((s, None), |(word, stacks)| (word, Some(stacks)));
        let Some(right) = Right::ALL.into_iter().find(|right| right.word() == word) else {
            return Err(bad(&format!("ROLE:STACKS, where ROLE is one of {}", Right::ALL.map(Right::word).join(", "))));
        };
        let of_stacks = || bad("ROLE:STACKS, where STACKS is a name such as shop, a prefix such as shop*, or *");
        let stacks = match (stacks, right.is_global()) {
            (Some("*"), _) | (None, true) => Stacks::All,
            (Some(_), true) => {
                return Err(bad(&format!("{right} without a stack, because this role applies to all stacks")));
            }
            (None, false) => return Err(of_stacks()),
            (Some(stacks), false) => stacks.parse().map_err(|_| of_stacks())?,
        };
        Ok(Self { right, stacks })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.right.is_global() { self.right.fmt(f) } else { write!(f, "{}:{}", self.right, self.stacks) }
    }
}

impl TryFrom<String> for Grant {
    type Error = Invalid;

    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> Self {
        grant.to_string()
    }
}

/// SHA-256 of a user's public key (SubjectPublicKeyInfo, DER). The managers know nothing else of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyDigest(pub [u8; 32]);

impl FromStr for KeyDigest {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bytes = HEXLOWER.decode(s.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| Invalid::new("key", s, "64 hexadecimal digits"))
    }
}

impl fmt::Display for KeyDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&HEXLOWER.encode(&self.0))
    }
}

impl TryFrom<String> for KeyDigest {
    type Error = Invalid;

    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<KeyDigest> for String {
    fn from(digest: KeyDigest) -> Self {
        digest.to_string()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum KeyKind {
    /// A key that can only be exchanged for a certificate, once.
    Invitation,
    /// A key that stays on its user's machine, and is valid until it is removed.
    Certificate,
    /// A key for automation, such as a CI pipeline.
    Token,
}

impl KeyKind {
    /// Checks that the lifetime of a token or an invitation is within the limits.
    pub fn check_life(life: Duration) -> Result<(), Invalid> {
        match life.as_secs() {
            1..=MAX_LIFETIME_S => Ok(()),
            _ => Err(Invalid::new("ttl", crate::text::duration(life), "1 s to 366 days")),
        }
    }
}

const MAX_LIFETIME_S: u64 = 366 * 24 * 3600;

/// On whose behalf a call is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Principal {
    /// Whoever can open the local socket of a host.
    Root,
    /// A client of the socket `docker-api`.
    DockerApi(Access),
    /// A container, at its own socket of Docker's API.
    Container(WorkloadId, Access),
    User(UserId),
    /// A caller whose key the managers do not know.
    Stranger,
}

/// What the clients of a socket may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Access {
    Read,
    /// Clients may do everything that root may.
    Write,
}

/// Who makes a call, and from where.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Actor {
    pub principal: Principal,
    /// The host that received the call.
    pub node: NodeId,
    pub origin: Origin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The host itself.
    Host,
    /// A process of the host that does not run as root, such as a login by ssh.
    Uid(u32),
    Address(IpAddr),
}

impl Actor {
    pub fn root(node: NodeId) -> Self {
        Self { principal: Principal::Root, node, origin: Origin::Host }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_reads_back_what_it_prints() {
        for text in ["admin", "images", "view:*", "deploy:shop", "deploy:shop*", "use:team-*", "docker-api:proxy"] {
            assert_eq!(text.parse::<Grant>().map(String::from).as_deref(), Ok(text));
        }
        assert_eq!("admin:*".parse::<Grant>(), "admin".parse());
        for bad in ["", "deploy", "deploy:", "admin:shop", "root:*", "view:*shop", "view:a*b*", "view:Shop", "view:a,b"]
        {
            assert!(bad.parse::<Grant>().is_err(), "{bad}");
        }
    }

    #[test]
    fn only_admin_includes_a_way_out_of_a_stack() {
        let included = |right: Right| Right::ALL.into_iter().filter(|other| right.includes(*other)).collect::<Vec<_>>();
        assert_eq!(included(Right::Admin), Right::ALL);
        assert_eq!(included(Right::Deploy), [Right::View, Right::Deploy, Right::Use]);
        assert_eq!(included(Right::Mounts), [Right::Mounts]);
    }
}
