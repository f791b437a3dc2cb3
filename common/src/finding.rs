//! The codes of all that `doctor` and `trace` can find, and of the conditions of hosts. Scripts and alerts rely on them, so a
//! code keeps its name and its meaning.

use std::{fmt, str::FromStr};

use crate::Invalid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something does not work.
    Error,
    /// It may become an error.
    Warning,
}

impl Severity {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

macro_rules! codes {
    ($($code:ident: $severity:ident, $meaning:literal, $remedy:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $(#[doc = $meaning] $code,)*
        }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => stringify!($code),)*
                }
            }

            pub const fn severity(self) -> Severity {
                match self {
                    $(Self::$code => Severity::$severity,)*
                }
            }

            pub const fn meaning(self) -> &'static str {
                match self {
                    $(Self::$code => $meaning,)*
                }
            }

            pub const fn remedy(self) -> &'static str {
                match self {
                    $(Self::$code => $remedy,)*
                }
            }
        }
    };
}

codes! {
    NoQuorum: Error,
        "Most managers do not answer, so nothing can change and no task is replaced. Containers and networks go \
         on.",
        "start the missing managers; if they are gone for good: shoal init --force-new-cluster";
    ManagerMissing: Warning,
        "A manager does not take part in Raft. The message says how many more may fail.",
        "start its daemon, or replace it: shoal node demote, then shoal node promote";
    HostDown: Error,
        "A host sends no heartbeats. Its tasks are replaced elsewhere, unless their data is on it.",
        "start the host and its daemon, or remove it: shoal node rm";
    HostOutdated: Error,
        "The version of a host does not know the cluster's feature level, so it follows no change.",
        "install the managers' version of Shoal there";
    HostSilent: Error,
        "A manager cannot call a host, or a host reaches no manager. What happens there is unknown.",
        "check that its daemon runs, and that the hosts reach each other at TCP port 2377";
    Stalled: Error,
        "A host sends heartbeats, but gets no assignment that it can use.",
        "see 'shoal info' and the daemon's log on that host";
    ShuttingDown: Warning,
        "A host stops its containers before it is switched off.",
        "wait until it is back";
    DiskFilling: Warning,
        "The disk of a host's data directory is 85 % full, and has less than 20 GiB left.",
        "see 'shoal system df --node HOST', then 'shoal system prune' or enlarge the disk";
    DiskLow: Error,
        "The disk of a host's data directory has reached its reserve. The host pulls no image, and gets new tasks \
         last.",
        "see 'shoal system df --node HOST', then 'shoal system prune' or enlarge the disk";
    ClockSkew: Warning,
        "The clocks of a host and of its manager differ by more than 10 s. Certificates, schedules and the order \
         of logs rely on them.",
        "run NTP on both";
    CertificateExpiring: Warning,
        "A host's certificate ends within 7 days. Hosts renew theirs weeks before, so renewals fail.",
        "see the daemon's log on that host, and check its clock";
    AddressesLow: Warning,
        "A network has given out 90 % of a subnet. Tasks wait when no address is left.",
        "remove tasks from it, or move its services to a network with a larger subnet";
    ConntrackFull: Error,
        "The kernel's table of tracked connections is 90 % full. A full one drops new connections.",
        "raise the sysctl net.netfilter.nf_conntrack_max";
    NeighboursFull: Error,
        "The kernel's table of neighbours is 90 % full. A full one loses packets.",
        "raise the sysctl gc_thresh3 below net.ipv4.neigh.default and net.ipv6.neigh.default";
    KernelDiffers: Error,
        "A host's kernel does not have what the log asks for, and the host could not repair that.",
        "see 'shoal network inspect NETWORK' and the daemon's log on that host";
    FirewallBlocks: Error,
        "A rule of another program drops packets of containers on a host. Every table can drop a packet, so Shoal \
         cannot overrule it.",
        "accept these packets in that firewall: 'nft list ruleset' or 'iptables-save' shows its rules";
    PathBroken: Error,
        "Packets of an overlay leave one host, and do not reach the other, or do not come back.",
        "let UDP pass between these hosts in every firewall and security group: port 4789, or the tunnels' ports \
         if the network is encrypted";
    PathNarrow: Error,
        "Small packets pass between two hosts, and large ones vanish without an error. Connections open, and hang \
         at the first large message.",
        "lower the MTU of the hosts' links to what the path carries, or create the network with a smaller MTU";
    PathDropsTcp: Error,
        "Pings cross an overlay, and TCP does not. Mostly, a network card writes wrong checksums into VXLAN.",
        "on both hosts: ethtool -K LINK tx-checksum-ip-generic off";
    UpstreamDnsDown: Error,
        "No server of a host's resolv.conf answers. Its containers find the cluster's names, and no others.",
        "mend these servers or the way to them, or name others in /etc/resolv.conf or --dns";
    ResolverSilent: Error,
        "The resolver at 127.0.0.11 does not answer a container.",
        "see the daemon's log on that host, and any firewall in the container";
    CrashLoop: Error,
        "A task or a container has failed at least three times in a row.",
        "read its output: shoal service logs NAME, or shoal logs NAME";
    TaskFailed: Warning,
        "A task of a service's present version has failed in the last five minutes.",
        "see 'shoal service ps NAME' and 'shoal service logs NAME'";
    TaskStuck: Error,
        "A task has had no host for 10 s, or has not come to run within five minutes.",
        "see 'shoal service ps NAME'; it goes on when the cause is gone";
    Unhealthy: Warning,
        "A standalone container fails its health check, or a sidecar of a task keeps ending.",
        "see 'shoal inspect NAME', or 'shoal service logs --sidecar SIDECAR NAME'";
    Paused: Warning,
        "A container is frozen. Its kernel still accepts connections, and no program answers them.",
        "shoal unpause NAME";
    UpdatePaused: Warning,
        "Too many new tasks have failed, so an update or a rollback waits for its user.",
        "mend it with 'shoal service update', or go back with 'shoal service rollback'";
    OutOfMemory: Warning,
        "The kernel has killed a process of a container for lack of memory, and the container runs on without it.",
        "raise its memory limit, or restart it when the program needs less";
    PortTaken: Error,
        "A program of a host holds a port that Shoal should publish there, or the host lacks its address.",
        "publish another port or address, or stop a program that holds it";
    NothingListens: Error,
        "Packets reach their destination, and no program there has the port.",
        "use the port at which the program listens, or see why it does not";
    ListensOnLoopback: Error,
        "A program listens at an address that others cannot reach, mostly 127.0.0.1.",
        "have it listen at 0.0.0.0, or at :: for IPv6 too";
    UnknownName: Error,
        "Neither the cluster nor the upstream resolver has this name.",
        "check its spelling";
    PolicyDenies: Error,
        "The network enforces its policy, and no rule allows the connection. The message names the rule.",
        "add the rule with shoal service update, or to the stack file";
    RuleUnmatched: Warning,
        "A rule of a service on a network that enforces its policy names a service that does not exist, so it allows nothing.",
        "correct the name, or remove the rule: shoal service update --allow-from-rm";
    AddressUnheld: Error,
        "No host has a floating address, or the address to which a port of a service is bound.",
        "choose an address that no other machine has, in a subnet of the hosts, with constraints that one of them meets";
    NoCommonNetwork: Error,
        "The destination exists, and shares no network with the source. Names and addresses are valid only within \
         a network.",
        "put both on one network ('service update --network-add', 'network connect'), or go through a published port";
    NoBackend: Error,
        "A service has no task that runs and is healthy, or a container does not run.",
        "see 'shoal service ps NAME', or 'shoal ps --all'";
    NoRoute: Error,
        "The source has no route to this address. A container whose networks are all internal has no way out.",
        "put it on a network that is not internal, or give its host a route";
    ContainerBlocks: Error,
        "A packet does not leave a container, or gets no answer in it: the container has a firewall of its own, \
         or its program accepts no more connections.",
        "look at the rules in that container, and at the load of its program";
    NoAnswer: Error,
        "Nothing came back from a destination that Shoal cannot watch, or no neighbour answers for its address. With \
         UDP, the destination may just have had nothing to say.",
        "check that the destination is on, and the routers and firewalls on the way";
}

impl Code {
    /// Whether it is about the way between two hosts.
    pub const fn is_of_a_path(self) -> bool {
        matches!(self, Self::PathBroken | Self::PathNarrow | Self::PathDropsTcp)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Code {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let found = Self::ALL.iter().find(|code| code.as_str().eq_ignore_ascii_case(text));
        found.copied().ok_or_else(|| Invalid::new("code", text, "one of those that 'shoal explain' lists"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::condition::{Condition, Effect};

    #[test]
    fn every_code_reads_back_and_fits_a_condition() {
        for code in Code::ALL {
            assert_eq!(code.as_str().to_lowercase().parse(), Ok(*code));
            assert!(Condition::new(code.as_str(), code.remedy(), Effect::Warning).is_ok(), "{code}");
        }
        assert_eq!(Condition::STALLED.parse(), Ok(Code::Stalled));
    }
}
