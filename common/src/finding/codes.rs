//! The one table of fault codes. Scripts and alerts rely on them, so a code keeps its spelling and its meaning.

use super::Severity;

/// A code is spelled like its variant, unless its row gives a spelling.
macro_rules! codes {
    ($($code:ident $(= $spelling:literal)?: $severity:ident, $meaning:literal, $remedy:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $(#[doc = $meaning] $code,)*
        }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => [$($spelling,)? stringify!($code)][0],)*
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

            /// What an operator can do about the fault. [`Self::remedy_for`] fills in the placeholders `HOST` and `NAME`.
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
        "A majority of the managers does not answer, so nothing can change and no task is replaced. Containers and \
         networks keep running.",
        "start the missing managers; if all have new addresses, run 'shoal join ADDRESS' here for each of the others, and then \
         'shoal init --force-new-cluster'; if they are gone for good: shoal init --force-new-cluster";
    LogUnwritable: Error,
        "A manager cannot write its Raft log, because the disk is full or does not answer. While the leader cannot log, no \
         task is replaced, and hosts restart their own tasks as they do without managers.",
        "on HOST, free space on the disk of the data directory, or repair that disk; with a full one, you can \
         still remove services, stacks and containers";
    ManagerMissing: Warning,
        "A manager does not take part in Raft. The message says how many more managers may fail.",
        "start its daemon; if it stays behind, check its disk and its link to the leader; or replace it: 'shoal node demote \
         HOST', then promote another host";
    HostDown: Error,
        "A host sends no heartbeats. Its tasks may still run. Those that are not replaced elsewhere have findings of \
         their own.",
        "start the host and its daemon; if it and the managers have new addresses, run 'shoal join MANAGER_ADDRESS' there; only if \
         it is switched off for good, remove it: shoal node rm HOST";
    DaemonStopped: Error,
        "A host is on, and its daemon is stopped or hangs. Its containers still run, and nobody looks after them.",
        "restart the daemon on HOST; 'journalctl -u shoal' there says why it has ended. If it runs, let TCP port 2377 pass \
         HOST's firewall";
    ControlPortBlocked: Error,
        "A host is on, and no TCP connection passes between its daemon and the managers. Its containers still run.",
        "check that the daemon of HOST runs, and let it reach TCP port 2377 of the managers in every firewall and security \
         group; a manager needs that port open itself";
    EvenManagers: Warning,
        "The cluster has an even number of managers. It survives no more failures than with one fewer, and has one more \
         manager that can fail.",
        "promote one more host, or demote one manager";
    MostHostsSilent: Error,
        "More than half of the hosts send no heartbeats. The network is the likelier cause, so their tasks are not \
         replaced.",
        "check the network between these hosts and the managers, and start those that are off; if all have new addresses, \
         run 'shoal join MANAGER_ADDRESS' on each; 'shoal node rm' removes one that is switched off for good";
    HostCopied: Error,
        "Two machines have the key of one node, because one is a copy of the other's disk. The copy gets no assignments, and has \
         stopped its containers.",
        "run 'shoal leave' on the copy. If it is gone, or should be the node instead, name the right machine: shoal node update \
         --machine IP HOST";
    HistoryLost: Error,
        "A host has acted on changes that the managers do not have, as after they were reverted to a snapshot. It keeps what it \
         runs, and gets no changes. The ids and addresses of those changes may be given out again.",
        "if the managers were reverted, save what you need of containers created since, and run 'shoal init --force-new-cluster' \
         on one manager: it ends them. If only HOST is wrong, run 'shoal leave --force' there and join it again";
    ClusterSplit: Error,
        "A host follows a manager that has another history of this cluster, as after a manager was copied or reverted. Both managers \
         accept changes, and neither gets those of the other.",
        "choose the history to keep, and run 'shoal leave --force' on the manager of the other. Its hosts then report HistoryLost";
    HostReplaced: Warning,
        "Another node answers at the address of a node that is down, as after a reinstallation. The old node counts in no majority, \
         and its tasks with data still wait for it.",
        "if its machine no longer exists, remove it by its id: shoal node rm NAME";
    ManagersApart: Error,
        "Two managers take part in Raft, and one cannot connect to the other. Without the leader they may have no quorum.",
        "let TCP port 2377 pass between all managers, in both directions, in every firewall and security group";
    HostOutdated: Error,
        "A host runs a version of Shoal that does not know the cluster's feature level, so it gets no changes.",
        "install the managers' version of Shoal on HOST";
    HostSilent: Error,
        "A manager cannot call a host, or a host reaches no manager, so the state of that host is unknown.",
        "check that its daemon runs, and that the hosts reach each other at TCP port 2377; if the managers have new addresses, run \
         'shoal join MANAGER_ADDRESS' on HOST";
    Stalled: Error,
        "A host sends heartbeats, but gets no assignment that it can use.",
        "see 'shoal info' and the daemon's log on HOST";
    Frozen: Error,
        "A host has frozen the single writer of shared storage, because no manager has renewed its lease.",
        "let HOST reach a quorum of managers; a service with a longer --replace-after outlasts longer outages";
    ShuttingDown: Warning,
        "A host is stopping its containers because it is being switched off.",
        "wait until it is back";
    DiskFilling: Warning,
        "The disk of a host's data directory is at least 85 % full, and has less than 20 GiB left.",
        "see 'shoal system df --node HOST', then run 'shoal system prune' there or enlarge the disk";
    DiskLow: Error,
        "The free space or the free inodes of a host's data directory have fallen to the reserve. The host pulls no \
         images, and gets only tasks that fit nowhere else.",
        "see 'shoal system df --node HOST', then run 'shoal system prune' there or enlarge the disk";
    VersionsFillDisk: Note,
        "A host's disk is nearly full, and much of its space holds files that 'shoal up' has replaced or removed, and set aside.",
        "'shoal volume versions --node HOST VOLUME' lists them, and --delete-all deletes them";
    ClockSkew: Warning,
        "The clocks of a host and of its manager differ by more than 10 s. Certificates, schedules and the order of \
         logs rely on them.",
        "run NTP on both";
    CertificateExpiring: Warning,
        "A host's certificate expires within 7 days. Hosts renew their certificates weeks earlier, so its renewals \
         must be failing.",
        "see the daemon's log on HOST, and check its clock";
    AddressDoubled: Error,
        "A container has an address, IP or MAC, that something else has on the same network or LAN. Packets for one may \
         reach the other.",
        "create the container again, or run 'shoal service update --force' for its service; it then gets a free address";
    BridgesOverlap: Error,
        "Two bridges of one host have overlapping subnets. A published port of one may lead to a container of the other.",
        "remove one of the networks, and create it again with another subnet";
    HostAccessMissing: Error,
        "A network has host access, and a host with its containers has no address there. Probes of Kubernetes and its \
         Services fail on that host.",
        "free an address of the network, or remove the route or link of HOST that overlaps its subnet";
    NameShared: Warning,
        "Two stacks give the same name on one network. The containers of each find their own, and all others may get \
         either.",
        "use the full names of the services on that network, such as shop_db, or take one of them off the network";
    AddressesLow: Warning,
        "A network has allocated 90 % of a subnet. Tasks wait when no address is left.",
        "give an overlay a larger subnet that contains this one, in its file or with: shoal network update --subnet SUBNET NAME; \
         or remove tasks from the network";
    GrowthWaits: Warning,
        "A subnet has grown, and a host of the network has not confirmed that. No task gets one of the new addresses before.",
        "bring HOST back, or remove it with: shoal node rm HOST";
    SubnetHides: Warning,
        "A host has a route or a name server inside the subnet of a network. The network's containers do not reach those machines.",
        "if they need them, move the services to a network with another subnet, and keep new networks away with: shoal cluster \
         update --default-addr-pool POOL";
    ConntrackFull: Error,
        "The kernel's table of tracked connections is 90 % full. When it is full, new connections are dropped.",
        "raise the sysctl net.netfilter.nf_conntrack_max";
    NeighboursFull: Error,
        "The kernel's table of neighbours (ARP or NDP) is 90 % full. When it is full, packets are lost.",
        "raise the sysctls net.ipv4.neigh.default.gc_thresh3 and net.ipv6.neigh.default.gc_thresh3";
    KernelDiffers: Error,
        "The networking in a host's kernel differs from what the managers have assigned, and the host could not \
         repair it.",
        "see the daemon's log on HOST, and 'shoal network inspect' of its networks";
    FirewallBlocks: Error,
        "A firewall rule of another program drops packets of containers on a host. A drop in any table is final, so \
         Shoal cannot overrule it.",
        "accept these packets in that firewall: 'nft list ruleset' or 'iptables-save' shows its rules";
    RoutingBlocks: Error,
        "A routing rule or a reverse path filter of a host keeps its published ports from answering, and Shoal cannot \
         work around it.",
        "make the change that the message names; 'ip rule' on HOST shows the rules";
    PortDark: Warning,
        "A published port does not answer: a firewall rule of the host refuses all of its clients, or the host passes \
         connections on to another host, and its probe gets no answer.",
        "change the rule that the message names, or publish the port only at the address where it is meant to answer; \
         if it names another host, look there for a firewall, a reverse path filter or a routing rule that drops the \
         packets of the link shxfff";
    ModuleMissing: Warning,
        "The kernel of a host with input rules cannot apply them to each client of a published port. A port is closed to all \
         other machines on a link where the rules may refuse an unknown client, and open to all of them otherwise.",
        "install the distribution's own kernel with all its modules; on Red Hat's, that includes kernel-modules-extra";
    PathBroken: Error,
        "Packets of an overlay leave one host, and do not reach the other, or do not come back.",
        "let UDP port 4789 (or the cluster's own data path port) pass between these hosts in every firewall and security \
         group; if a device between them lets only VXLAN pass there, run 'shoal cluster update --encrypted=false'";
    NotEncrypted: Error,
        "The cluster waits to be encrypted. Until then, overlays and published ports cross the hosts' network in clear, \
         unless their network has the option encrypted.",
        "remove the cause, and the cluster switches by itself; if its hosts need no encryption, run 'shoal cluster update \
         --encrypted=false'";
    TunnelMissing: Error,
        "A host of an encrypted cluster can make no tunnel, so its overlays and published ports reach no other host.",
        "on HOST, load the kernel module wireguard or provide /dev/net/tun, and restart the daemon";
    PathNarrow: Error,
        "Small packets pass between two hosts, and large ones vanish without an error. Connections open, and hang at \
         the first large message.",
        "lower the MTU of the hosts' links to what the path carries; overlays and the routing mesh follow at once";
    PathDropsTcp: Error,
        "Pings cross an overlay, and TCP does not. The usual cause is a network card that writes wrong checksums into \
         VXLAN packets.",
        "on both hosts: ethtool -K LINK tx-checksum-ip-generic off";
    PathLossy: Warning,
        "At least 2 % of the pings between two hosts were lost in the last minute. Connections work, but are slow, and some \
         time out.",
        "look for errors and drops on the links of HOST, for a link that is full, and for a faulty cable or switch";
    UpstreamDnsDown: Error,
        "No name server in a host's resolv.conf answers. Its containers can resolve only the cluster's own names.",
        "repair these servers or the route to them, or name others in /etc/resolv.conf or --dns";
    ResolverSilent: Error,
        "The resolver at 127.0.0.11 does not answer a container.",
        "see the daemon's log on HOST, and any firewall in the container";
    CrashLoop: Error,
        "A task or a container has failed at least three times in a row.",
        "mend what its output complains about, or go back to a version that ran";
    TaskFailed: Warning,
        "A task of a version that its service still uses has failed in the last five minutes.",
        "see 'shoal service ps NAME' and 'shoal service logs NAME'";
    TaskStuck: Error,
        "A task has had no host for 10 s, or has not started within five minutes.",
        "see 'shoal service ps NAME'; the task starts when the cause is gone";
    TaskGivenUp: Error,
        "A task has ended, and the restart policy of its service allows no further attempt. Its slot stays empty.",
        "read 'shoal service logs NAME', remove the cause, then start again: shoal service update --force NAME";
    TaskCompleted: Note,
        "A replica of a service that 'shoal up' has deployed has ended with exit code 0, and is not started again.",
        "if it should run for ever, give it 'restart: always' in its Compose file, and run 'shoal up'";
    TaskUnknown: Error,
        "The host of a task is silent, and no other task takes its place. The message says why.",
        "start HOST and its daemon, or repair its network; remove it with 'shoal node rm' only if it is switched off";
    TaskBlocked: Warning,
        "A drain, a constraint or an update wants a task replaced, and no other task can take its place. The task \
         keeps running.",
        "see 'shoal service ps NAME'; the task is replaced when the cause is gone";
    UploadAtRisk: Warning,
        "Less than a majority of the managers has an uploaded image. They copy it from each other by themselves.",
        "if this lasts, look at the free space and at the daemon's log on the managers that lack it";
    UploadLost: Error,
        "No manager has an uploaded image, as after a restore from a backup. Only hosts that have it can start it.",
        "upload it again, with 'shoal up' or 'shoal image upload'; 'shoal image rm' gives its name up";
    DataUnavailable: Error,
        "A task needs a volume or a directory of a host that is down or gone, takes no task, or no longer has it.",
        "make HOST and its data available again. If it is lost, restore a snapshot of the task; without one, first bring a \
         copy to another host ('shoal volume import', or copy the directory), and only then run 'shoal volume abandon' for \
         the task. While HOST answers, 'shoal volume move' takes a volume off it";
    SnapshotFailing: Error,
        "The last attempt to take, fetch, check or prune snapshots has failed, or to save the cluster's state. The \
         message has the reason.",
        "remove the cause; Shoal tries again by itself, and at once after 'shoal snapshot create NAME' or 'shoal snapshot \
         check'";
    SnapshotLate: Error,
        "The newest snapshot of a slot is older than twice its interval plus five minutes.",
        "'shoal snapshot create NAME' takes one now, or says why it cannot";
    SnapshotEmpty: Note,
        "The newest snapshot of a slot has no files. Its program may write its data outside its volumes, where the next \
         task does not find it.",
        "if the program has data, copy that out with 'shoal cp' before its task is replaced, and mount the volume where \
         the program writes";
    NoSnapshots: Warning,
        "The cluster has a repository for snapshots, and a service with data has no schedule.",
        "'x-shoal-snapshots: {every: 1h}' in its stack's file, or 'shoal service update --snapshot-every 1h NAME'; give 0 if \
         the data may be lost";
    DataLeftOut: Warning,
        "A service with a schedule of snapshots writes to a path that they do not include, and that is lost with its host.",
        "mount a named volume there; or mount a directory read-only, or with bind-data=none if its data may be lost";
    DataPassedOver: Warning,
        "A host has an anonymous volume that a slot wrote to earlier, and the slot now runs with another.",
        "mount that volume by its name to go back to it; or export what you need, and remove it with 'shoal volume rm'";
    SnapshotUnchecked: Warning,
        "No snapshot of a repository has been read back for 14 days.",
        "shoal snapshot check";
    SnapshotsReadOnly: Warning,
        "The cluster was restored from a backup, so it takes no snapshots and deletes none. A drill thus leaves the \
         repository of the original as it is.",
        "if this cluster replaces the original for good, run 'shoal snapshot setup' again, with --take-over";
    SnapshotsTakenOver: Error,
        "A cluster that was restored from this one has taken its repositories over. This cluster takes no snapshots \
         there and deletes none. Its tasks run on.",
        "if the other cluster has replaced this one, shut this one down; otherwise run 'shoal snapshot setup' with \
         another location";
    NotRestorable: Warning,
        "A slot with a schedule would not survive the loss of its host: one of its volumes is in no snapshot yet, or \
         no other host could run its task, or has room for its data. It is only a note if constraints allow no other host.",
        "'shoal snapshot create NAME' saves a new volume now; if no other host fits, add one, or change the \
         service's placement";
    RestoreStuck: Error,
        "A host cannot put a restored volume in the place of the old one, so its task does not start.",
        "remove the cause on HOST, which tries again by itself; 'shoal snapshot undo' for the task goes back to the old data";
    DataReplaced: Warning,
        "A host still has a volume that a restore or 'up -V' has replaced. It may have writes that its successor lacks.",
        "save what you need with 'shoal volume export', and then remove it: shoal volume rm --node HOST NAME";
    LeaseMissing: Warning,
        "The single writer of shared storage has no lease, because it started before an upgrade or a change of its \
         service. It is not replaced if its host falls silent.",
        "restart it at a convenient time: shoal service update --force NAME";
    OnOneHost: Warning,
        "All replicas of a service run on one host, although another host would take one. They would fail together.",
        "shoal service rebalance NAME";
    Unhealthy: Warning,
        "A standalone container or a task of a Compose project fails its health check, or a sidecar of a task keeps exiting.",
        "see 'shoal inspect NAME' for a container, or the logs of the task or sidecar that the message names";
    Paused: Warning,
        "A container is paused. The kernel still accepts its connections, but no program answers them.",
        "shoal unpause NAME";
    UpdatePaused: Warning,
        "Too many new tasks have failed, so an update or a rollback is paused.",
        "correct the service with 'shoal service update NAME', or go back with 'shoal service rollback NAME'";
    OutOfMemory: Warning,
        "The kernel has killed a process of a container for lack of memory, and the container keeps running without \
         it.",
        "raise its memory limit, or restart it when the program needs less";
    MemoryNearLimit: Warning,
        "A container has used 90 % of its memory limit for half a minute, without counting the cache of files. At the limit, \
         the kernel kills one of its processes.",
        "raise its memory limit, or find out why the program needs more";
    CpuThrottled: Warning,
        "The kernel has held a container back at its CPU limit for at least a quarter of the last half minute, so it answers late.",
        "raise its CPU limit, or give its service more replicas";
    LogsUndelivered: Warning,
        "The log receiver of a container, journald or syslog, has not taken some lines in the last minute. The host keeps them.",
        "start the receiver, or correct syslog-address; 'shoal logs NAME' has the lines";
    NotifyFailing: Warning,
        "The cluster's notifications or heartbeats do not reach their receiver. The message has the reason.",
        "let every manager reach the receiver, or set its URL again with 'shoal cluster update'; an empty URL removes it";
    PortTaken: Error,
        "Another program on a host uses a port that Shoal should publish there, or the host does not have the address \
         of that port. The host leaves the port to that program, even after it has ended.",
        "publish another port or address; or stop the program, and then deploy the service or start the container again";
    ProxyDown: Error,
        "A host should serve the routes, and its proxy does not listen or does not answer; or no host meets the \
         constraints for proxies.",
        "stop the program that the message names and deploy a service with a route again, or open TCP ports 80 and 443 in \
         the host's firewall; 'shoal cluster update --proxy-constraint' chooses the hosts";
    RouteUnanswered: Error,
        "A proxy reaches no task of a route, or the task's answer is not in the protocol of the route.",
        "check the port and the protocol of the route, and see 'shoal service logs NAME' and 'shoal doctor'";
    RouteFailing: Error,
        "Most recent requests of a route were answered with a status of 500 or more.",
        "see 'shoal service logs NAME' and 'shoal route logs'; after a release, 'shoal stack rollback' brings the \
         previous one back";
    ProxyOverloaded: Warning,
        "A proxy's budget of memory is used up, so it refuses the clients that hold most, or closes their connections.",
        "see who they are with 'shoal route logs'; for more visitors, raise the daemon's setting proxy-memory on that \
         host";
    BalancerUntrusted: Warning,
        "A proxy keeps redirecting requests to HTTPS whose sender says that they have used it. Behind a load balancer, \
         visitors then get a loop of redirects.",
        "if the address is your load balancer's or CDN's, name its subnets with 'shoal cluster update --proxy-trust'";
    CertificateMissing: Error,
        "A routed name lacks the certificate that it should have, so clients refuse it. The message has the reason.",
        "point the name's DNS records at hosts with a proxy, and let port 80 through to them; or correct the ACME \
         settings of 'shoal cluster update', or the secret that the route names";
    RenewalFailing: Warning,
        "A routed name has a valid certificate, but gets no new one. The message has the reason.",
        "check that the name's DNS records lead to hosts with a proxy, and that port 80 is open there; or update the \
         secret that the route names";
    DnsRecordMissing: Error,
        "A routed name has no address in DNS, so no client finds its proxies.",
        "give NAME an A or AAAA record with the address of each host that has a proxy, or with a floating address";
    NothingListens: Error,
        "Packets reach their destination, but no program there listens at the port.",
        "use the port at which the program listens, or see why it does not";
    ListensOnLoopback: Error,
        "A program listens at an address that others cannot reach, usually 127.0.0.1.",
        "have it listen at 0.0.0.0, or at :: for IPv6 too";
    UnknownName: Error,
        "Neither the cluster nor the upstream resolver knows this name.",
        "check its spelling";
    PolicyDenies: Error,
        "The network enforces its policy, and no rule allows the connection. The message names the missing rule.",
        "add the rule with 'shoal service update', or in the stack file";
    PolicyDrops: Warning,
        "The policy of a network has dropped connections in the last minute. The message says whose, and how many.",
        "if they should pass, add the rule with 'shoal service update', and to the stack file; otherwise stop their client";
    RuleUnmatched: Warning,
        "An --allow-from rule names a service that does not exist, so the rule allows nothing.",
        "correct the name, or remove the rule with 'shoal service update --allow-from-rm'";
    AddressUnheld: Error,
        "No host holds a floating address, or no host has the address to which a service's port is bound.",
        "if the holder is silent, start it or repair its link; otherwise choose an unused address in a subnet of the hosts, \
         and constraints that one of these hosts meets";
    AddressHeldTwice: Error,
        "Two hosts have one floating address, because neither hears the other's ARP or NDP messages. Clients probably \
         reach neither. For a second after a network has healed, this is normal.",
        "use a network that passes ARP and NDP for any address; in a cloud, use the provider's load balancer instead";
    StandbyMissing: Warning,
        "None of the other hosts that suit a floating address could take it from its holder. The message says why.",
        "repair the link of one of these hosts, start it, or make it active: shoal node update --availability active";
    NoCommonNetwork: Error,
        "The destination exists, but shares no network with the source. Names and addresses are valid only within a \
         network.",
        "put both on one network ('service update --network-add', 'network connect'), or go through a published port";
    NoBackend: Error,
        "A service has no task that runs and is healthy, or a container does not run.",
        "see 'shoal service ps NAME', or 'shoal ps --all'";
    NoRoute: Error,
        "The source has no route to this address. A container whose networks are all internal has no default route.",
        "put it on a network that is not internal, or give its host a route";
    LinkLocalBlocked: Error,
        "A user without the grant host has created the service or container, so it reaches no link-local address.",
        "grant host to the users who deploy it, then run 'shoal service update --force NAME'; a \
         container has to be created again";
    ContainerBlocks: Error,
        "A packet does not leave a container, or the container does not answer it. Either the container has a \
         firewall of its own, or its program accepts no more connections.",
        "check the firewall rules in that container, and the load of its program";
    NoAnswer: Error,
        "A destination outside the cluster has not answered, or no machine on the link answers for its address. With \
         UDP, the destination may simply not reply to an empty datagram.",
        "check that the destination is running, and check the routers and firewalls on the way";
    LogMissing = "E-LOG-MISSING": Error,
        "A manager's Raft log is gone. The manager does not vote, because it no longer knows its earlier votes.",
        "on another manager: shoal node demote HOST && shoal node promote HOST";
    LogDamaged = "E-LOG-DAMAGED": Error,
        "A part of a manager's Raft log cannot be read.",
        "on another manager: shoal node demote HOST && shoal node promote HOST";
    LogBehind = "E-LOG-BEHIND": Error,
        "A manager's Raft log lacks entries that the manager has acknowledged, or the leader contradicts those that it has committed.",
        "on another manager: shoal node demote HOST && shoal node promote HOST; if the leader contradicts it, see 'shoal info' on HOST";
    LogForeign = "E-LOG-FOREIGN": Error,
        "The Raft log on a manager belongs to another cluster or another host, or dates from before the host's last \
         promotion.",
        "on another manager: shoal node demote HOST && shoal node promote HOST";
    LogOlderFormat = "E-LOG-OLDER-FORMAT": Error,
        "A manager's Raft log has the format of the first release, and was not migrated.",
        "restart the daemon, or on another manager: shoal node demote HOST && shoal node promote HOST";
    StateDiverged = "E-STATE-DIVERGED": Error,
        "A manager's state differs from that of the majority, so it has stopped being a manager.",
        "on another manager: shoal node demote HOST && shoal node promote HOST";
    Locked = "E-LOCKED": Error,
        "The daemon of a locked manager has started, and nobody has unlocked it yet.",
        "run 'shoal unlock' on HOST";
    LevelUnknown = "E-LEVEL": Error,
        "A newer version of Shoal has written a manager's Raft log, at a feature level that this version does not \
         know.",
        "install the newer version again";
    LogDiskFull = "E-DISK-FULL": Error,
        "The disk that holds a manager's Raft log is full.",
        "free some space; the manager retries every 5 s";
    IdentityMissing = "E-IDENTITY-MISSING": Error,
        "A host is in a cluster, but its identity file is gone.",
        "restore the file and restart the daemon, or give the host up: shoal leave --force";
    ClusterReplaced = "E-CLUSTER-REPLACED": Error,
        "Another host has continued the cluster without this manager, after a loss of the quorum.",
        "run 'shoal leave --force' on HOST, and join it again";
    ApplyFailed = "E-APPLY": Error,
        "This version of Shoal cannot apply an entry of the Raft log, so every manager with this version stops there.",
        "install a corrected version on all managers, and report the message";
}
