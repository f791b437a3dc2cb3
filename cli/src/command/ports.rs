//! What a deploy says about its published ports. `up`, `stack deploy`, `service create` and `service update` share it.

use shoal_client::Client;
use shoal_flags::args::service::Wait;
use shoal_proto::pb;

use crate::{
    failure::{Exit, Failure},
    out,
};

/// How many groups of taken or closed ports are listed.
const SHOWN_CONFLICTS: usize = 10;

/// What the hosts have said about the ports of some services.
#[derive(Debug, Default)]
pub(super) struct Ports(Vec<pb::PortReport>);

impl Ports {
    /// Lets the hosts try the ports again that they have left to other programs. Call it before waiting for tasks, which may
    /// need them. A failure of the question is no failure of the deploy.
    pub(super) async fn try_again(client: &Client, services: Vec<String>) -> Self {
        if services.is_empty() {
            return Self::default();
        }
        match client.control().try_ports(pb::TryPortsRequest { services }).await {
            Ok(reply) => Self(reply.into_inner().reports),
            Err(status) => {
                out::note(format!("warning: cannot ask the hosts about published ports: {}", status.message()));
                Self::default()
            }
        }
    }

    /// Asks once more if the deploy has waited for its tasks. Fails if a port is taken on every host that has answered.
    /// `again` is the command that the user should repeat, instead of `service update`.
    pub(super) async fn confirm(self, client: &Client, wait: &Wait, again: Option<&str>) -> Result<Self, Failure> {
        let mut services = Vec::from_iter(self.0.iter().map(|it| it.service.clone()));
        services.dedup();
        let now = if wait.detach { self } else { Self::try_again(client, services).await };
        now.conflicts(|it| !is_lost(it)).iter().for_each(|line| out::note(format!("warning: {line}")));
        now.closures().filter(|_| !wait.quiet).for_each(out::note);
        let Some(first) = now.0.iter().find(|it| is_lost(it)) else { return Ok(now) };
        let other = if first.is_of_proxy { "remove the routes" } else { "publish another port" };
        let again = again.map_or_else(|| format!("shoal service update {}", first.service), str::to_owned);
        let way_out = format!("the change is deployed all the same: {other}, or stop that program and run '{again}'");
        Err(Failure::new(Exit::Conflict, format!("{}\n{way_out}", now.conflicts(is_lost).join("\n"))))
    }

    /// One line for each group of ports, with the hosts that serve it.
    pub(super) fn lines(&self) -> Vec<String> {
        let own = Vec::from_iter(self.0.iter().filter(|it| !it.is_of_proxy));
        let line = |together: &[&pb::PortReport]| {
            let ports = Vec::from_iter(together.iter().flat_map(|it| &it.ports));
            format!("  {}: {} at {}", together[0].service, named(&ports), place(together[0]))
        };
        own.chunk_by(|a, b| a.service == b.service && place(a) == place(b)).map(line).collect()
    }

    /// Like [`Self::confirm`], and prints the lines on stderr, because scripts read the stdout of these commands.
    pub(super) async fn finish(self, client: &Client, wait: &Wait) -> Result<(), Failure> {
        let lines = self.confirm(client, wait, None).await?.lines();
        lines.iter().filter(|_| !wait.quiet).for_each(|line| out::note(line.trim_start()));
        Ok(())
    }

    /// The user's own firewall is at work there, so this is no warning.
    fn closures(&self) -> impl Iterator<Item = String> {
        let all = self.0.iter().flat_map(|report| report.closed.iter().map(move |closure| (report, closure)));
        all.take(SHOWN_CONFLICTS).map(|(report, pb::PortClosure { opening, hosts, count })| {
            let more = if *count as usize > hosts.len() { " and other hosts" } else { "" };
            let (hosts, ports) = (hosts.join(", "), subject(report));
            format!("the firewall of {hosts}{more} closes {ports} to unknown clients; to admit everybody, run there: {opening}")
        })
    }

    fn conflicts(&self, is_wanted: fn(&pb::PortReport) -> bool) -> Vec<String> {
        let all = Vec::from_iter(self.0.iter().filter(|it| it.taken_count > 0 && is_wanted(it)));
        let more = all.len().checked_sub(SHOWN_CONFLICTS).filter(|more| *more > 0);
        let more = more.map(|more| format!("{more} more ports or ranges are in use"));
        all.into_iter().take(SHOWN_CONFLICTS).map(conflict).chain(more).collect()
    }
}

/// A task fails without its port in host mode, and the scheduler may find another host. So the wait for the task judges those.
fn is_lost(report: &pb::PortReport) -> bool {
    report.taken_count > 0 && report.serving_count == 0 && report.ports.iter().all(|port| port.mode != "host")
}

fn conflict(report: &pb::PortReport) -> String {
    let mut owners = Vec::from_iter(report.taken.iter().map(|it| format!("by {} on {}", it.program, it.host)));
    if report.taken_count as usize > owners.len() {
        owners.push("and on other hosts".to_owned());
    }
    let verb = if report.ports.len() == 1 { "is" } else { "are" };
    format!("{} {verb} in use {}", subject(report), owners.join(", "))
}

fn subject(report: &pb::PortReport) -> String {
    let of = if report.is_of_proxy { "the routes of service" } else { "service" };
    format!("{} of {of} {}", named(&Vec::from_iter(&report.ports)), report.service)
}

fn named(ports: &[&pb::Publish]) -> String {
    let shown = |port: &&pb::Publish| format!("{}/{}", port.published, port.protocol);
    match ports {
        [one] => format!("port {}", shown(one)),
        [first, _, _, _, .., last] => format!("{} ports from {} to {}", ports.len(), shown(first), shown(last)),
        few => format!("ports {}", Vec::from_iter(few.iter().map(shown)).join(", ")),
    }
}

fn place(report: &pb::PortReport) -> String {
    let more = if report.serving_count as usize > report.serving.len() { ", and other hosts" } else { "" };
    let hosts = report.serving.join(", ") + more;
    let (mode, address) = report.ports.first().map_or(("", ""), |port| (&*port.mode, &*port.host_ip));
    match (mode, address) {
        ("host", _) => "the hosts of its tasks".to_owned(),
        _ if report.serving.is_empty() => "none of the hosts that have answered".to_owned(),
        (_, "") => hosts,
        (_, "0.0.0.0") if !hosts.contains(':') => hosts,
        (_, "0.0.0.0") => format!("the IPv4 addresses of {hosts}"),
        (_, "::") => format!("the IPv6 addresses of {hosts}"),
        (_, address) => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(ports: std::ops::Range<u32>, serving_count: u32, taken_count: u32) -> pb::PortReport {
        let port = |published| pb::Publish { published, protocol: "tcp".to_owned(), ..Default::default() };
        let owner = |n| pb::PortOwner { host: format!("w{n}"), program: "sshd (pid 7)".to_owned() };
        pb::PortReport {
            service: "git".to_owned(),
            ports: ports.map(port).collect(),
            serving: (0..serving_count.min(3)).map(|n| format!("192.0.2.{n}")).collect(),
            taken: (0..taken_count.min(3)).map(owner).collect(),
            serving_count,
            taken_count,
            ..Default::default()
        }
    }

    #[test]
    fn a_port_is_lost_only_if_some_host_says_that_it_is_taken_and_none_serves_it() {
        for (serving, taken, lost) in [(0, 1, true), (1, 5, false), (0, 0, false)] {
            assert_eq!(is_lost(&report(22..23, serving, taken)), lost, "{serving} serve, {taken} taken");
        }
    }

    #[test]
    fn many_hosts_and_ports_make_few_lines() {
        let ports = Ports(vec![report(22..23, 1, 5000), report(100..9000, 5000, 0)]);
        let lines = [
            "  git: port 22/tcp at 192.0.2.0",
            "  git: 8900 ports from 100/tcp to 8999/tcp at 192.0.2.0, 192.0.2.1, 192.0.2.2, and other hosts",
        ];
        assert_eq!(ports.lines(), lines);
        let owners = "by sshd (pid 7) on w0, by sshd (pid 7) on w1, by sshd (pid 7) on w2, and on other hosts";
        assert_eq!(ports.conflicts(|_| true), [format!("port 22/tcp of service git is in use {owners}")]);
        let scattered = Ports((0..50).map(|n| report(n..n + 1, 0, 1)).collect());
        assert_eq!(scattered.conflicts(is_lost).len(), SHOWN_CONFLICTS + 1);
    }
}
