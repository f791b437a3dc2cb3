//! The first step of each remedy as a command. None of them deletes anything, or gives up a host or its data.

use super::Code;

const DAEMON_LOG: &str = "ssh HOST sudo journalctl -u shoal -n 50";
const FIREWALL: &str = "ssh HOST sudo nft list ruleset";
const TASKS: &str = "shoal service ps --no-trunc NAME";
const LOGS: &str = "shoal service logs --tail 50 NAME";
const DISK: &str = "shoal system df --node HOST";

/// Where the command needs more than a host and a name, the finding's author writes it.
const COMMANDS: &[(Code, &str)] = &[
    (Code::NoQuorum, "shoal status"),
    (Code::LogUnwritable, DAEMON_LOG),
    (Code::ManagerMissing, DAEMON_LOG),
    (Code::HostDown, "shoal node ps HOST"),
    (Code::DaemonStopped, "ssh HOST sudo systemctl restart shoal"),
    (Code::ControlPortBlocked, FIREWALL),
    (Code::MostHostsSilent, "shoal node ls"),
    (Code::HostCopied, "shoal node ps HOST"),
    (Code::HistoryLost, "ssh HOST sudo shoal ps"),
    (Code::ClusterSplit, "ssh HOST sudo shoal info"),
    (Code::HostReplaced, "shoal node ps NAME"),
    (Code::ManagersApart, FIREWALL),
    (Code::HostOutdated, "shoal cluster upgrade --check"),
    (Code::HostSilent, FIREWALL),
    (Code::Stalled, DAEMON_LOG),
    (Code::Frozen, "shoal node ls"),
    (Code::DiskFilling, DISK),
    (Code::DiskLow, DISK),
    (Code::ClockSkew, "ssh HOST sudo timedatectl set-ntp true"),
    (Code::CertificateExpiring, DAEMON_LOG),
    (Code::AddressDoubled, "shoal network inspect NAME"),
    (Code::BridgesOverlap, "shoal network inspect NAME"),
    (Code::NameShared, "shoal network inspect NAME"),
    (Code::AddressesLow, "shoal network inspect NAME"),
    (Code::ConntrackFull, "ssh HOST sudo sysctl net.netfilter.nf_conntrack_count net.netfilter.nf_conntrack_max"),
    (Code::NeighboursFull, "ssh HOST sudo sysctl net.ipv4.neigh.default.gc_thresh3"),
    (Code::KernelDiffers, DAEMON_LOG),
    (Code::FirewallBlocks, FIREWALL),
    (Code::RoutingBlocks, "ssh HOST ip rule"),
    (Code::PortDark, FIREWALL),
    (
        Code::ModuleMissing,
        "ssh HOST sudo modprobe -a nft_dup_ipv4 nft_dup_ipv6 nft_fwd_netdev sch_ingress cls_bpf act_mirred",
    ),
    (Code::PathBroken, FIREWALL),
    (Code::PathNarrow, "ssh HOST ip link"),
    (Code::PathDropsTcp, "ssh HOST ip link"),
    (Code::PathLossy, "ssh HOST ip -s link"),
    (Code::UpstreamDnsDown, "ssh HOST cat /etc/resolv.conf"),
    (Code::CrashLoop, LOGS),
    (Code::TaskFailed, LOGS),
    (Code::TaskStuck, TASKS),
    (Code::TaskGivenUp, LOGS),
    (Code::TaskUnknown, TASKS),
    (Code::TaskBlocked, TASKS),
    (Code::DataUnavailable, TASKS),
    (Code::VersionsFillDisk, "shoal volume ls --node HOST"),
    (Code::SnapshotFailing, "shoal snapshot create NAME"),
    (Code::SnapshotLate, "shoal snapshot create NAME"),
    (Code::SnapshotEmpty, "shoal service inspect NAME"),
    (Code::NoSnapshots, "shoal service update --snapshot-every 1h NAME"),
    (Code::DataLeftOut, "shoal service inspect NAME"),
    (Code::DataPassedOver, "shoal volume ls --all-nodes"),
    (Code::SnapshotUnchecked, "shoal snapshot check"),
    (Code::RestoreStuck, "shoal volume claims"),
    (Code::DataReplaced, "shoal volume export --node HOST -o NAME.tar NAME"),
    (Code::LeaseMissing, "shoal service update --force NAME"),
    (Code::OnOneHost, "shoal service rebalance NAME"),
    (Code::Unhealthy, "shoal inspect NAME"),
    (Code::Paused, "shoal unpause NAME"),
    (Code::UpdatePaused, "shoal service rollback NAME"),
    (Code::OutOfMemory, "shoal stats --no-stream NAME"),
    (Code::MemoryNearLimit, "shoal stats --no-stream NAME"),
    (Code::CpuThrottled, "shoal stats --no-stream NAME"),
    (Code::LogsUndelivered, "shoal logs --tail 50 NAME"),
    (Code::PortTaken, "shoal service update NAME"),
    (Code::ProxyDown, "ssh HOST sudo ss -tlpn"),
    (Code::CertificateMissing, "shoal route ls"),
    (Code::RenewalFailing, "shoal route ls"),
    (Code::NothingListens, "shoal logs --tail 50 NAME"),
    (Code::RuleUnmatched, "shoal service inspect NAME"),
    (Code::AddressUnheld, "shoal address ls"),
    (Code::AddressHeldTwice, "shoal address ls"),
    (Code::StandbyMissing, "shoal address ls"),
];

impl Code {
    /// `None` if the code has no command, or if a name that it needs is missing or would mean something to a shell.
    pub fn command_for(self, host: &str, name: &str) -> Option<String> {
        let is_plain = |it: &&str| {
            it.starts_with(|c: char| c.is_ascii_alphanumeric())
                && it.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
        };
        let filled = |word: &str| match word.strip_prefix("NAME") {
            Some(rest) => Some(name).filter(is_plain).map(|name| format!("{name}{rest}")),
            None if word == "HOST" => Some(host).filter(is_plain).map(str::to_owned),
            None => Some(word.to_owned()),
        };
        let (_, command) = COMMANDS.iter().find(|(code, _)| *code == self)?;
        Some(command.split(' ').map(filled).collect::<Option<Vec<_>>>()?.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_command_loses_data() {
        for command in Code::ALL.iter().filter_map(|code| code.command_for("w1", "db")) {
            let harmful = ["rm", "prune", "abandon", "leave", "restore", "init", "demote"];
            assert!(!command.split(' ').any(|word| harmful.contains(&word)), "{command}");
        }
    }

    #[test]
    fn a_name_never_becomes_more_than_one_word_or_an_option() {
        assert_eq!(Code::Paused.command_for("", "HOST.1").unwrap(), "shoal unpause HOST.1");
        for name in ["", "a b", "a;b", "$(a)", "-oProxyCommand=a"] {
            assert_eq!((Code::Paused.command_for("w1", name), Code::Stalled.command_for(name, "")), (None, None));
        }
    }
}
