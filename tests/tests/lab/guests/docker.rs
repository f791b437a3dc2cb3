//! Docker Engine, which calls the daemon as a plugin.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab, runtimes::Docker};

use super::{SETTLE_TIMEOUT, members, nothing_is_left, only, places};

const FIXED: &str = "10.80.0.77";

#[test]
fn containers_of_docker_reach_shoals_and_leave_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let create =
            ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "--ipv6", "blue"];
        lab.shoal("m1", create)?.success()?;
        let far = ["run", "-d", "--name", "far", "--hostname", "far", "--network", "blue", "page", "serve"];
        lab.shoal("m1", far)?.success()?;
        let docker = Docker::on(lab, "w1", "dns-listen = \"172.31.0.101:53\"\n")?;
        docker.join("blue")?;
        // Docker has the host drop forwarded packets. Shoal adds rules that accept its own.
        let forward = lab.exec("w1", ["iptables", "-S", "FORWARD"])?.success()?;
        ensure!(forward.starts_with("-P FORWARD DROP\n"), "{forward}");
        let named = "name=blue,driver-opt=shoal.name=left";
        let run = ["run", "-d", "--name", "left", "--hostname", "left", "--ip", FIXED, "-p", "8080:80"];
        let names = ["--dns", "172.31.0.101", "--dns-search", "blue"];
        docker.run([&run, &names[..], &["--network", named, "page", "serve"][..]].concat())?.success()?;

        let members = members(lab, "blue")?;
        ensure!(members.get("left").is_some_and(|ip| ip == FIXED), "{members:?}");
        let far4 = format!("http://{}/", members["far"]);
        let far6 = "{{.NetworkSettings.Networks.blue.GlobalIPv6Address}}";
        let far6 = lab.shoal("m1", ["inspect", "-f", far6, "far"])?.success()?;
        let far6 = format!("http://[{}]/", far6.trim());
        let reach = || {
            let page = lab.shoal("m1", ["exec", "far", "timeout", "3", "wget", "-qO-", "http://left/"])?.success()?;
            ensure!(page.trim() == "left", "far gets {page}");
            for url in [&far4, &far6, "http://far/"] {
                let page = docker.run(["exec", "left", "timeout", "3", "wget", "-qO-", url])?.success()?;
                ensure!(page.trim() == "far", "left gets {page} from {url}");
            }
            let page = lab.exec("m1", ["curl", "-sS", "-m3", "http://172.31.0.101:8080/"])?.success()?;
            ensure!(page.trim() == "left", "the published port gives {page}");
            Ok(())
        };
        eventually("they reach each other", SETTLE_TIMEOUT, reach)?;

        let taken = docker.run(["run", "--rm", "-p", "8080:80", "page", "true"])?;
        ensure!(!taken.status.success(), "the port of a guest is not held: {taken}");
        docker.run(["run", "-d", "--name", "owner", "-p", "8083:80", "page", "serve"])?.success()?;
        let second = docker.run(["run", "--rm", "--network", "blue", "-p", "8083:80", "page", "true"])?;
        ensure!(!second.status.success() && second.to_string().contains("8083"), "a guest has a taken port: {second}");
        docker.run(["rm", "--force", "owner"])?.success()?;

        // Docker gives a container's ports to the network that it chooses as the way out.
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--ipv6", "amber"])?.success()?;
        docker.join("amber")?;
        for (first, port) in [("bridge", "8081"), ("blue", "8082")] {
            let publish = format!("{port}:80");
            docker
                .run(["run", "-d", "--name", "two", "--network", first, "-p", &publish, "page", "serve"])?
                .success()?;
            for verb in ["connect", "disconnect"] {
                docker.run(["network", verb, "amber", "two"])?.success()?;
                eventually(&format!("port {port} answers after a {verb}"), SETTLE_TIMEOUT, || {
                    lab.exec("m1", ["curl", "-sSf", "-m3", &format!("http://172.31.0.101:{port}/")])?.success()
                })?;
            }
            docker.run(["rm", "--force", "two"])?.success()?;
        }
        docker.run(["network", "rm", "amber"])?.success()?;

        // Docker ends its containers when it starts again, and releases what they had.
        docker.kill()?;
        docker.start()?;
        only(lab, "blue", &["far"])?;
        docker.run(["start", "left"])?.success()?;
        eventually("they reach each other again", SETTLE_TIMEOUT, reach)?;

        // Docker needs no daemon to stop a container, and waits for one that starts again to start it.
        lab.lab(["kill", "w1"])?.success()?;
        let retries = docker.plugin_retries()?;
        docker.run(["stop", "--time", "0", "left"])?.success()?;
        ensure!(docker.plugin_retries()? == retries, "docker stop waited for the daemon");
        lab.lab(["start", "w1"])?.success()?;
        docker.run(["start", "left"])?.success()?;
        eventually("they reach each other after the daemon is back", SETTLE_TIMEOUT, reach)?;
        docker.run(["stop", "--time", "0", "left"])?.success()?;
        only(lab, "blue", &["far"])?;

        docker.run(["rm", "--force", "left"])?.success()?;
        docker.run(["network", "rm", "blue"])?.success()?;
        only(lab, "blue", &["far"])?;
        let leases = lab.shoal("m1", ["ipam", "ls", "blue"])?.success()?;
        ensure!(leases.lines().count() == 1, "{leases}");
        nothing_is_left(lab, "w1")?;

        // Docker's firewall is as Docker has left it.
        lab.shoal("w1", ["leave"])?.success()?;
        let forward = lab.exec("w1", ["iptables", "-S", "FORWARD"])?.success()?;
        ensure!(!forward.contains("shoal"), "{forward}");
        Ok(())
    })
}

#[test]
fn containers_of_docker_on_two_hosts_reach_each_other_and_services() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--ipv6", "blue"])?.success()?;
        lab.shoal("m1", ["service", "create", "--name", "web", "--network", "blue", "page", "serve"])?.success()?;
        let mut dockers = Vec::new();
        for (host, ip, name) in [("w1", "172.31.0.101", "left"), ("w2", "172.31.0.102", "right")] {
            let docker = Docker::on(lab, host, &format!("dns-listen = \"{ip}:53\"\n"))?;
            docker.join("blue")?;
            let network = format!("name=blue,driver-opt=shoal.name={name}");
            let run = ["run", "-d", "--name", name, "--dns", ip, "--dns-search", "blue", "--network", &network];
            docker.run([&run[..], &["page", "serve"]].concat())?.success()?;
            dockers.push((docker, name));
        }
        let reach = || {
            let places = places(lab, "blue", "web")?;
            ensure!(places.len() == 9, "a name, and two addresses of three containers and a service: {places:?}");
            for (place, (docker, name)) in places.iter().flat_map(|place| dockers.iter().map(move |from| (place, from)))
            {
                let url = format!("http://{place}/");
                docker.run(["exec", name, "timeout", "3", "wget", "-qO-", &url])?.success()?;
            }
            Ok(())
        };
        eventually("they reach each other and the service", SETTLE_TIMEOUT, reach)
    })
}
