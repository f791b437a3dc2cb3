//! Which of a task's networks its packets and its queries take.

use anyhow::ensure;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{
    fs::{self, File},
    net::UdpSocket,
    os::fd::AsFd as _,
};

use super::{OUTSIDE, SETTLE_TIMEOUT, Task, has, shoal, traces, warnings};

const NAME_SERVER: &str = "172.31.0.1";

fn file(networks: &str) -> String {
    format!(
        "
services:
  app:
    image: page
    command: [idle]
    networks: {networks}
    deploy: {{placement: {{constraints: [node.hostname==w1]}}, update_config: {{monitor: 0s}}}}
networks:
  own: {{x-shoal-policy: enforce}}
  platform: {{external: true}}
"
    )
}

/// A socket of the switch that the containers of w1 have as their upstream server. It never answers.
fn name_server(lab: &Lab) -> anyhow::Result<UdpSocket> {
    fs::write(lab.dir("w1")?.join("resolv.conf"), format!("nameserver {NAME_SERVER}\n"))?;
    let switch = File::open(lab.switch_netns()?)?;
    let bind = move || {
        move_into_link_name_space(switch.as_fd(), Some(LinkNameSpaceType::Network))?;
        let socket = UdpSocket::bind((NAME_SERVER, 53))?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    std::thread::spawn(bind).join().expect("binding does not panic")
}

/// Whether a connection and a name of this service get outside.
fn gets_out(lab: &Lab, server: &UdpSocket, service: &str) -> anyhow::Result<[bool; 2]> {
    let task = Task::of(lab, service)?;
    let connects = !task.reaches(lab, &[format!("tcp/{}", OUTSIDE.replace(':', "/"))])?.is_empty();
    let label = format!("of-{}-", task.id);
    lab.inside("w1", &task.id, ["dig", "+time=1", "+tries=1", "@127.0.0.11", &format!("{label}x.example.test")])?;
    let (mut heard, mut buffer) = (String::new(), [0; 512]);
    while let Ok(bytes) = server.recv(&mut buffer) {
        heard += &String::from_utf8_lossy(&buffer[..bytes]).to_lowercase();
    }
    Ok([connects, heard.contains(&label)])
}

#[test]
fn the_file_chooses_the_way_out_whatever_the_stack_is_called() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let server = name_server(lab)?;
        let is_open = |service: &str| {
            eventually(&format!("{service} gets out"), SETTLE_TIMEOUT, || {
                let got = gets_out(lab, &server, service)?;
                ensure!(got == [true; 2], "{got:?}");
                Ok(())
            })
        };
        lab.import("page")?;
        shoal(lab, "network create -d overlay platform")?;
        let path = lab.dir("m1")?.join("compose.yaml");
        let deploys = [format!("stack deploy -c {} bank", path.display()), format!("up -f {} -p shop", path.display())];

        fs::write(&path, file("{own: , platform: {gw_priority: 1}}"))?;
        deploys.iter().try_for_each(|line| shoal(lab, line).map(drop))?;
        is_open("bank_app")?;
        is_open("shop_app")?;

        fs::write(&path, file("[platform, own]"))?;
        for (line, service) in deploys.iter().zip(["bank_app", "shop_app"]) {
            has(&lab.shoal("m1", format!("{line} --dry-run").split(' '))?.stdout, "network")?;
            has(&warnings(lab, line)?, &format!("the default route of {service} moves from platform"))?;
            ensure!(gets_out(lab, &server, service)? == [false; 2], "{service} gets out");
        }
        has(&traces(lab, "shop_app example.test:80", "PolicyDenies")?, "--allow-to CIDR:PORT shop_app")?;
        shoal(lab, &format!("service update --allow-to {OUTSIDE} shop_app"))?;
        is_open("shop_app")?;

        // A second network of its own comes first by its key.
        let open_first = file("[own, admin]").replace("platform: {external: true}", "admin:");
        fs::write(&path, open_first)?;
        for line in &deploys {
            has(&lab.shoal("m1", line.split(' '))?.failure(2)?, "write `gw_priority: 1` here")?;
        }
        ensure!(gets_out(lab, &server, "bank_app")? == [false; 2]);

        let flags = "--constraint node.hostname==w1 --network bank_own --network name=platform,gw-priority=1";
        shoal(lab, &format!("service create --name loose {flags} page idle"))?;
        is_open("loose")
    })
}
