//! An op as the command that would do the same.

use std::fmt;

use super::Op;
use crate::{
    names,
    nft::{self, Edit, Flow, Ip, REENTRY_PRIORITY, reentry_mark},
    ns::Ns,
    routing::{ARRIVES, BARRIER_METRIC, Lookups, NARROW_MTU, RETURNS, Routing, SOURCE_TABLE, TABLE},
    world::{Firewall, Peer},
};

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let up = |up: &bool| if *up { "up" } else { "down" };
        let flag = |on: bool| if on { "on" } else { "off" };
        match self {
            Op::AddNetns { ns } => write!(f, "ip netns add {ns}"),
            Op::DelNetns { ns } => write!(f, "ip netns del {ns}"),
            Op::SetSysctl { ns, path, value } => {
                write!(f, "ip netns exec {ns} sysctl {}={value}", path.replace('/', "."))
            }
            Op::SetForwarding { ns, settings } => {
                write!(f, "ip netns exec {ns} sysctl")?;
                settings.iter().try_for_each(|(path, value)| write!(f, " {path}={value}"))
            }
            Op::LoopbackUp { ns } => write!(f, "ip -n {ns} link set lo up"),
            Op::AddBridge { ns, link, mac, mtu, marked } => {
                write!(f, "ip -n {ns} link add {link}")?;
                if *marked {
                    write!(f, " alias {}", names::MARK)?;
                }
                if let Some(mac) = mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {} type bridge", mtu.get())
            }
            Op::Mark { ns, link } => write!(f, "ip -n {ns} link set {link} alias {}", names::MARK),
            Op::HandOver { ns, link, record } => write!(f, "ip -n {ns} link set {link} alias '{record}'"),
            Op::Impossible { ns, link, why } => write!(f, "ip -n {ns} link add {link} # but {why}"),
            Op::AddVxlan { ns, link, vni, local, port, through, mtu } => {
                let through = if *through == Ns::Host { String::new() } else { format!("-n {through} ") };
                write!(f, "ip {through}link add {link} mtu {} netns {ns} type vxlan id {vni} ", mtu.get())?;
                write!(f, "dstport {port} local {local} nolearning proxy")
            }
            Op::AddWireguard { ns, link, port, mtu } => {
                write!(f, "ip link add {link} mtu {} netns {ns} type wireguard; ", mtu.get())?;
                write!(f, "ip netns exec {ns} wg set {link} listen-port {port} private-key KEY_FILE")
            }
            Op::SetPeers { ns, link, gone, come } => {
                write!(f, "ip netns exec {ns} wg set {link}")?;
                for key in gone {
                    write!(f, " peer {key} remove")?;
                }
                for Peer { key, ip, at, is_quiet } in come {
                    let keepalive = if *is_quiet { "off" } else { "25" };
                    write!(f, " peer {key} endpoint {at} allowed-ips {ip} persistent-keepalive {keepalive}")?;
                }
                Ok(())
            }
            Op::AddVeth { ns, link, mtu, mac, peer_ns, peer, peer_mac } => {
                write!(f, "ip -n {ns} link add {link}")?;
                if let Some(mac) = mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {} type veth peer name {peer} netns {peer_ns}", mtu.get())?;
                if let Some(mac) = peer_mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {}", mtu.get())
            }
            Op::AddMacvlan { ns, link, parent, mode, mac, mtu } => {
                write!(f, "ip link add {link} link {parent}")?;
                if let Some(mac) = mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " mtu {} netns {ns} type macvlan mode {mode}", mtu.get())
            }
            Op::AddVlan { ns, link, parent, id, mtu } => {
                let (mark, mtu) = (names::MARK, mtu.get());
                write!(f, "ip -n {ns} link add {link} link {parent} alias {mark} mtu {mtu} type vlan id {id}")
            }
            Op::DelLink { ns, link } => write!(f, "ip -n {ns} link del {link}"),
            Op::SetMac { ns, link, mac } => write!(f, "ip -n {ns} link set {link} address {mac}"),
            Op::SetMtu { ns, link, mtu } => write!(f, "ip -n {ns} link set {link} mtu {}", mtu.get()),
            Op::SetMaster { ns, link, master: Some(master) } => write!(f, "ip -n {ns} link set {link} master {master}"),
            Op::SetMaster { ns, link, master: None } => write!(f, "ip -n {ns} link set {link} nomaster"),
            Op::SetPort { ns, link, port } => write!(
                f,
                "bridge -n {ns} link set dev {link} hairpin {} learning {} flood {} mcast_flood {}",
                flag(port.hairpin),
                flag(port.learning),
                flag(port.flood),
                flag(port.mcast_flood)
            ),
            Op::SetUp { ns, link, up: yes } => write!(f, "ip -n {ns} link set {link} {}", up(yes)),
            Op::AddAddress { ns, link, address } => {
                write!(f, "ip -n {ns} addr add {address} dev {link}")?;
                if address.addr().is_ipv6() { write!(f, " nodad") } else { Ok(()) }
            }
            Op::AddLanAddress { ns, link, address, .. } => {
                let add = Op::AddAddress { ns: *ns, link: link.clone(), address: *address };
                write!(f, "{add} # unless another machine answers for it")
            }
            Op::DelAddress { ns, link, address } => write!(f, "ip -n {ns} addr del {address} dev {link}"),
            Op::AddFdb { ns, link, entry } => {
                write!(f, "bridge -n {ns} fdb append {} dev {link} dst {}", entry.mac, entry.dst)
            }
            Op::DelFdb { ns, link, entry } => {
                write!(f, "bridge -n {ns} fdb del {} dev {link} dst {}", entry.mac, entry.dst)
            }
            Op::AddBridgeFdb { ns, link, mac } => {
                write!(f, "bridge -n {ns} fdb replace {mac} dev {link} master static")
            }
            Op::DelBridgeFdb { ns, link, mac } => write!(f, "bridge -n {ns} fdb del {mac} dev {link} master"),
            Op::SetNeighbour { ns, link, entry } => {
                write!(f, "ip -n {ns} neigh replace {} lladdr {} dev {link} nud permanent", entry.ip, entry.mac)
            }
            Op::DelNeighbour { ns, link, ip } => write!(f, "ip -n {ns} neigh del {ip} dev {link}"),
            Op::AddRoute { ns, route } | Op::DelRoute { ns, route } => {
                let verb = if matches!(self, Op::AddRoute { .. }) { "replace" } else { "del" };
                write!(f, "ip -n {ns} route {verb} {}", route.to)?;
                if let Some(via) = route.via {
                    write!(f, " via {via}")?;
                }
                write!(f, " dev {}", route.link)
            }
            Op::AddRouting { ns, link, routing } | Op::DelRouting { ns, link, routing } => {
                let verb = if matches!(self, Op::AddRouting { .. }) { "add" } else { "del" };
                let rule = |ip| format!("ip -n {ns} -{} rule {verb} priority", if ip == Ip::V4 { 4 } else { 6 });
                let marked = |bit: u32| format!("fwmark {bit:#x}/{bit:#x}");
                match *routing {
                    Routing::Blackhole(to) => {
                        write!(f, "ip -n {ns} route {verb} blackhole {to} metric {BARRIER_METRIC}")
                    }
                    Routing::Unreachable(to) => {
                        write!(f, "ip -n {ns} route {verb} unreachable {to} metric {BARRIER_METRIC}")
                    }
                    Routing::Confining(to, lookups, priority) => {
                        let selector = match lookups {
                            Lookups::All => format!("fwmark 0/{RETURNS:#x}"),
                            Lookups::Local => format!("iif lo fwmark 0/{RETURNS:#x}"),
                            Lookups::Marked => format!("fwmark {ARRIVES:#x}/{:#x}", ARRIVES | RETURNS),
                        };
                        let suppress = if to.addr().is_ipv4() { " suppress_prefixlength 0" } else { "" };
                        write!(f, "{} {priority} to {to} {selector} table main{suppress}", rule(routing.ip()))
                    }
                    Routing::Hiding(to, priority) => {
                        write!(f, "{} {priority} to {to} fwmark 0/0xffffffff blackhole", rule(Ip::V4))
                    }
                    Routing::Holding(ref from, priority) => {
                        write!(f, "{} {priority} iif {from} fwmark 0/0xffffffff blackhole", rule(Ip::V6))
                    }
                    Routing::Gateway(via) => {
                        write!(f, "ip -n {ns} route {verb} default via {via} dev {link} table {TABLE}")
                    }
                    Routing::Narrow(via) => {
                        write!(f, "ip -n {ns} route {verb} default via {via} dev {link} table {TABLE} mtu {NARROW_MTU}")
                    }
                    Routing::Arriving(ip, priority) => {
                        write!(f, "{} {} iif {link} {} table main", rule(ip), priority, marked(ARRIVES))
                    }
                    Routing::Returning(ip, priority) => {
                        write!(f, "{} {} {} table {TABLE}", rule(ip), priority, marked(RETURNS))
                    }
                    Routing::Answering { ip, priority, mark, table } => {
                        write!(f, "{} {priority} fwmark {mark:#x}/{SOURCE_TABLE:#x} table {table}", rule(ip))
                    }
                }
            }
            Op::AddReentry { ns, index } => {
                write!(f, "tc -n {ns} filter replace dev lo egress prio {REENTRY_PRIORITY} handle {index} bpf")?;
                write!(f, " # mark {:#x}: mirred ingress redirect to link {index}", reentry_mark(*index))
            }
            Op::DelReentry { ns, index } => {
                write!(f, "tc -n {ns} filter del dev lo egress prio {REENTRY_PRIORITY} handle {index} bpf")
            }
            Op::ChangeTable { ns, family, gone, come, digest, .. } => {
                let of = format!("{family} {}", family.table());
                write!(f, "ip netns exec {ns} nft -f - # table {of}, {digest}")?;
                nft::edits(gone, come).into_iter().try_for_each(|edit| match edit {
                    Edit::DelElement(key) => write!(f, "; delete element {of} {} {{ {key} }}", key.map().name()),
                    Edit::Flush(chain) => write!(f, "; flush chain {of} {}", chain.name),
                    Edit::AddChain(chain) => write!(f, "; add chain {of} {}", chain.name),
                    // The rules are too long to print on one line.
                    Edit::AddRules(_) => Ok(()),
                    Edit::AddElement(key, chain) => {
                        write!(f, "; add element {of} {} {{ {key} : goto {} }}", key.map().name(), chain.name)
                    }
                    Edit::DelChain(chain) => write!(f, "; delete chain {of} {}", chain.name),
                })
            }
            Op::ReplaceTable { ns, family, digest, .. } => {
                write!(f, "ip netns exec {ns} nft -f - # table {family} {}, {digest}", family.table())
            }
            Op::DelTable { ns, family } => write!(f, "ip netns exec {ns} nft delete table {family} {}", family.table()),
            Op::ForgetFlows { ns, flows } => {
                for (nth, flow) in flows.iter().enumerate() {
                    let state = if flow.opening { " --state SYN_SENT" } else { "" };
                    let Flow { transport, to, answers, .. } = flow;
                    write!(f, "{}ip netns exec {ns} conntrack -D -p {transport}", if nth == 0 { "" } else { "; " })?;
                    write!(f, " --orig-dst {} --orig-port-dst {}", to.ip(), to.port())?;
                    write!(f, " --reply-src {} --reply-port-src {}{state}", answers.ip(), answers.port())?;
                }
                Ok(())
            }
            Op::SetFirewall { firewall: firewall @ Firewall::Firewalld, gone, come, .. } => {
                write!(f, "{} {}", firewall.program(), Firewall::zone_arguments(gone, come).join(" "))
            }
            Op::SetFirewall { ns, firewall, gone, come, at } => {
                write!(f, "ip netns exec {ns} {}-restore --noflush # {}", firewall.program(), Firewall::CHAIN)?;
                gone.iter().try_for_each(|old| write!(f, "; -D {old}"))?;
                come.iter().try_for_each(|new| match at {
                    Some(number) => write!(f, "; -I {number} {new}"),
                    None => write!(f, "; -A {new}"),
                })
            }
        }
    }
}
