//! Addresses on a LAN that Shoal does not own, and on links whose neighbours remember earlier holders.

use shoal_tests::{in_shared_lab, runtimes::Plugin, scenarios};

use super::*;

#[test]
fn addresses_have_one_holder() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 0 },
        scenarios![
            no_container_takes_the_address_of_a_host_or_of_a_machine_that_answers,
            an_address_is_used_only_after_its_lan_could_be_asked,
            a_task_whose_address_was_taken_while_its_link_was_gone_is_replaced,
            containers_and_guests_make_way_for_other_containers_of_their_host,
            a_container_whose_address_was_taken_starts_again_with_another,
            a_guest_on_a_lan_has_its_port_and_no_address_of_another_machine,
            a_fixed_address_answers_from_its_new_container_while_neighbours_remember_the_old_one,
            a_connect_that_the_host_cannot_carry_out_fails_and_changes_nothing,
            a_renamed_container_reaches_the_successor_that_has_its_old_name,
        ],
    )
}

fn no_container_takes_the_address_of_a_host_or_of_a_machine_that_answers(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.at_switch(["ip", "address", "add", "172.31.0.10/24", "dev", "br0"])?.success()?;
    for flags in [LAN, "-d macvlan -o parent=eth0 --subnet fd72::/64"] {
        let said = sh(lab, "m1", &format!("shoal network create {flags} whole; shoal network rm whole"))?;
        ensure!(said.contains("--ip-range"), "{said}");
    }
    sh(lab, "m1", &format!("shoal network create {LAN} --ip-range 172.31.0.8/29 lan"))?;
    let shown = "for n in 1 2 3 4 5 6 7 8; do shoal run --rm --network lan page ip -o -4 address show eth0; done";
    let shown = sh(lab, "m1", shown)?;
    ensure!(shown.lines().count() == 8 && !shown.contains(".0.10/") && !shown.contains(".0.11/"), "{shown}");
    // Docker's containers derive their MAC addresses as Shoal's do. The managers do not know the host's new address yet.
    let twin = "ip link add link br0 name twin address 02:42:ac:1f:00:3c up type macvlan; ip address add 172.31.0.60/32 dev twin";
    lab.at_switch(["sh", "-ec", &format!("sysctl -qw net.ipv4.conf.br0.arp_ignore=1; {twin}")])?.success()?;
    sh(lab, "m1", "ip address add 172.31.0.61/32 dev eth0")?;
    let holders = [(61, "172.31.0.61"), (10, "another machine"), (11, "host m1"), (60, "02:42:ac:1f:00:3c")];
    for (ip, holder) in holders.map(|(last, holder)| (format!("172.31.0.{last}"), holder)) {
        let said = sh(lab, "m1", &format!("! shoal run --rm --network lan --ip {ip} page true"))?;
        ensure!(said.contains(holder), "{said}");
    }
    Ok(())
}

/// Gives m1 the link `side0`. Its other end, `far0`, is a machine in the namespace `far`.
const SIDE: &str = "ip link add side0 up type veth peer far0 netns far";

fn side_lan(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    // The guests of an earlier scenario are released a moment after their namespaces have gone.
    eventually("side is free", SETTLE_TIMEOUT, || {
        sh(lab, "m1", "! shoal network inspect side || shoal network rm side")
    })?;
    let network = "shoal network create -d macvlan -o parent=side0 --subnet 10.72.0.0/24 --ip-range 10.72.0.8/29 side";
    sh(lab, "m1", &format!("ip netns del far || true; ip link del side0 || true; ip netns add far; {SIDE}; {network}"))
        .map(drop)
}

fn answers_far(lab: &Lab, at: &str, name: &str) -> anyhow::Result<()> {
    eventually(&format!("{name} answers at {at}"), SETTLE_TIMEOUT, || {
        let page = sh(lab, "m1", &format!("ip netns exec far curl -sS --max-time 1 {at}"))?;
        ensure!(page.trim() == name, "{page}");
        Ok(())
    })
}

const FAR_TAKES_8: &str = "ip -n far address add 10.72.0.8/24 dev far0; ip -n far link set far0 up";

fn an_address_is_used_only_after_its_lan_could_be_asked(lab: &Lab) -> anyhow::Result<()> {
    side_lan(lab)?;
    sh(
        lab,
        "m1",
        "shoal service create -d --no-resolve-image --name early --hostname early --network side page serve",
    )?;
    eventually("it says why it waits", SETTLE_TIMEOUT, || {
        sh(lab, "m1", "shoal service ps --no-trunc early | grep carrier")
    })?;
    sh(lab, "m1", FAR_TAKES_8)?;
    answers_far(lab, "10.72.0.9", "early")
}

fn a_task_whose_address_was_taken_while_its_link_was_gone_is_replaced(lab: &Lab) -> anyhow::Result<()> {
    side_lan(lab)?;
    sh(lab, "m1", "ip -n far address add 10.72.0.1/24 dev far0; ip -n far link set far0 up")?;
    let service = "--update-monitor 0s --restart-delay 0s --stop-grace-period 0s --name moved --hostname moved";
    sh(lab, "m1", &format!("shoal service create -q --no-resolve-image {service} --network side page serve"))?;
    let first = sh(lab, "m1", "shoal exec moved.1 hostname -i")?;
    let taken = format!("ip -n far address add {}/24 dev far0; ip -n far link set far0 up", first.trim());
    sh(lab, "m1", &format!("ip link del side0; {SIDE}; {taken}"))?;
    let second = eventually("it has another address", SETTLE_TIMEOUT, || {
        let now = sh(lab, "m1", "shoal exec moved.1 hostname -i")?;
        ensure!(now != first, "{now}");
        Ok(now)
    })?;
    answers_far(lab, second.trim(), "moved")
}

fn a_container_whose_address_was_taken_starts_again_with_another(lab: &Lab) -> anyhow::Result<()> {
    side_lan(lab)?;
    sh(lab, "m1", "ip -n far address add 10.72.0.1/24 dev far0; ip -n far link set far0 up")?;
    let serve = "sh -c 'hostname >/www/index.html; exec httpd -f -p $(hostname -i):80 -h /www'";
    sh(
        lab,
        "m1",
        &format!(
            "shoal run -d --restart always --stop-timeout 0 --name bound --hostname bound --network side page {serve}"
        ),
    )?;
    let first = sh(lab, "m1", "shoal exec bound hostname -i")?;
    answers_far(lab, first.trim(), "bound")?;
    let taken = format!("ip -n far address add {}/24 dev far0; ip -n far link set far0 up", first.trim());
    sh(lab, "m1", &format!("ip link del side0; {SIDE}; {taken}"))?;
    let second = eventually("it has another address", SETTLE_TIMEOUT, || {
        let now = sh(lab, "m1", "shoal exec bound hostname -i")?;
        ensure!(now != first, "{now}");
        Ok(now)
    })?;
    answers_far(lab, second.trim(), "bound")
}

fn a_guest_on_a_lan_has_its_port_and_no_address_of_another_machine(lab: &Lab) -> anyhow::Result<()> {
    side_lan(lab)?;
    sh(lab, "m1", &format!("{FAR_TAKES_8}; ip -n far route add default dev far0; ip netns add two; ip netns add own"))?;
    sh(lab, "m1", "shoal network create -d overlay --attachable beside; ! shoal network export docker side")?;
    // The managers remember no answer from this subnet.
    let fresh = "shoal network create -d macvlan -o parent=side0 --subnet 10.73.0.0/24 --ip-range 10.73.0.8/29 fresh";
    sh(lab, "m1", &format!("{fresh}; ip -n far address add 10.73.0.8/24 dev far0"))?;
    let add = |program: &str, container: &str, link: &str, config: serde_json::Value| {
        let variables =
            format!("CNI_COMMAND=ADD CNI_CONTAINERID={container} CNI_NETNS=/run/netns/{container} CNI_IFNAME={link}");
        sh(lab, "m1", &format!("printf %s '{config}' | {variables} CNI_PATH=/usr/lib/cni {program}"))
    };
    let plugin = Plugin::on(lab, "m1");
    let ipam = serde_json::json!({"type": "shoal-ipam", "network": "fresh", "socket": plugin.config("side", &serde_json::json!({}))?["socket"]});
    let config = serde_json::json!({"cniVersion": "1.0.0", "name": "side", "type": "macvlan", "ipam": ipam});
    sh(lab, "m1", "ln -sf $(command -v shoal) /run/shoal-ipam")?;
    let given = add("/run/shoal-ipam", "own", "eth0", config)?;
    ensure!(given.contains("10.73.0.9/24"), "{given}");

    let port = serde_json::json!({"runtimeConfig": {"portMappings": [{"hostPort": 8031, "containerPort": 80, "protocol": "tcp"}]}});
    add("shoal", "two", "eth0", plugin.config("side", &port)?)?;
    add("shoal", "two", "eth1", plugin.config("beside", &port)?)?;
    sh(lab, "m1", "mkdir -p /run/two; echo two >/run/two/index.html; ip netns exec two busybox httpd -h /run/two")?;
    let page = lab.at_switch(["curl", "-sS", "--max-time", "3", "172.31.0.11:8031"])?.success();
    sh(lab, "m1", "ip netns pids two | xargs kill; ip netns del two; ip netns del own")?;
    ensure!(page? == "two\n");
    Ok(())
}

fn containers_and_guests_make_way_for_other_containers_of_their_host(lab: &Lab) -> anyhow::Result<()> {
    side_lan(lab)?;
    sh(lab, "m1", "ip -n far address add 10.72.0.1/24 dev far0; ip -n far link set far0 up")?;
    // Docker's containers have such links. Only .14 and .15 are left.
    let twins =
        "for n in 8 9 a b c d; do ip link add link side0 name twin$n address 02:42:0a:48:00:0$n up type macvlan; done";
    sh(lab, "m1", &format!("{twins}; ip netns add pod"))?;
    let plugin = Plugin::on(lab, "m1");
    plugin.add("pod", &plugin.config("side", &serde_json::json!({}))?)?;
    let added = sh(lab, "m1", "ip -n pod -o -4 address show eth0")?;
    ensure!(added.contains("inet 10.72.0.14/24"), "{added}");
    sh(lab, "m1", "shoal run -d --name last --hostname last --network side page serve")?;
    answers_far(lab, "10.72.0.15", "last")?;
    let said =
        sh(lab, "m1", "! shoal run --rm --network side --ip 10.72.0.99 --mac-address 02:42:0a:48:00:08 page true")?;
    ensure!(said.contains("has the MAC address 02:42:0a:48:00:08"), "{said}");
    sh(lab, "m1", "ip netns del pod").map(drop)
}

fn a_fixed_address_answers_from_its_new_container_while_neighbours_remember_the_old_one(
    lab: &Lab,
) -> anyhow::Result<()> {
    lab.import("page")?;
    sh(lab, "m1", "shoal network create --subnet 10.70.0.0/24 --subnet fd70::/64 fixed")?;
    // Without an announcement, the old entries would outlast the test.
    let remember = "bridge=$(ip -brief address show to 10.70.0.1 | cut -d ' ' -f 1); \
                    for family in ipv4 ipv6; do echo 600000 >/proc/sys/net/$family/neigh/$bridge/base_reachable_time_ms; done";
    eventually("the network has its bridge", SETTLE_TIMEOUT, || sh(lab, "m1", remember))?;
    for n in 1..=2 {
        let addresses = format!("--ip 10.70.0.9 --ip6 fd70::9 --mac-address 02:00:00:00:00:0{n}");
        sh(lab, "m1", &format!("shoal run -d --name c{n} --network fixed {addresses} -p 8080:80 page serve"))?;
        for at in of_link(lab, "m1", "global")? {
            eventually("it answers", SETTLE_TIMEOUT, || {
                let url = format!("http://{}/", SocketAddr::new(at, 8080));
                ensure!(lab.at_switch(["curl", "-gsS", "--max-time", "1", &url])?.success()? == format!("c{n}\n"));
                Ok(())
            })?;
        }
        sh(lab, "m1", &format!("shoal rm -f c{n}"))?;
    }
    Ok(())
}

fn a_connect_that_the_host_cannot_carry_out_fails_and_changes_nothing(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    sh(lab, "m1", "shoal network create -d macvlan -o parent=nosuch0 --subnet 10.71.0.0/24 astray")?;
    sh(lab, "m1", "shoal network create spare; shoal run -d --name box -p 8081:80 page serve")?;
    let said = sh(lab, "m1", "! shoal network connect --gw-priority 1 astray box")?;
    ensure!(said.contains("nosuch0") && !sh(lab, "m1", "shoal inspect box")?.contains("astray"), "{said}");
    eventually("its port answers", SETTLE_TIMEOUT, || sh(lab, "m1", "curl -sSf --max-time 1 127.0.0.1:8081"))?;
    let has_link = format!("nsenter --net=/run/shoal/netns/{} ip link show eth1", id(lab, "box")?);
    sh(
        lab,
        "m1",
        &format!("shoal network connect spare box; {has_link}; shoal network disconnect spare box; ! {has_link}"),
    )
    .map(drop)
}

fn a_renamed_container_reaches_the_successor_that_has_its_old_name(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    sh(lab, "m1", "shoal network create own; shoal run -d --name pg --network own page serve; shoal rename pg pg-old")?;
    let asked = |expected: &str| {
        eventually("pg answers", SETTLE_TIMEOUT, || {
            let page = sh(lab, "m1", "shoal exec pg-old wget -qO- http://pg")?;
            ensure!(page.trim() == expected, "{page}");
            Ok(())
        })
    };
    asked("pg")?;
    sh(lab, "m1", "shoal run -d --name pg --hostname next --network own page serve")?;
    asked("next")
}
