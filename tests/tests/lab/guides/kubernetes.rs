//! The steps for Kubernetes in `docs/guests.md`, with a real API server, scheduler, kubelet, kube-proxy and CoreDNS.

use shoal_tests::runtimes::{Containerd, Kubernetes};

use super::*;

const HOSTS: [(&str, &str); 2] = [("m1", M1), ("w1", "172.31.0.101")];

/// Gives the host's containerd the image `nginx`, takes its network away, and lets `export` write only into the lab.
fn prepare(guide: &Guide<'_>, host: &str) -> anyhow::Result<()> {
    Containerd::on(guide.lab, host, "none")?.rename_image("docker.io/library/nginx:latest")?;
    let plugins = format!(
        "rm /etc/cni/net.d/none.conflist; cp -a /usr/lib/cni {host}; mount --bind {host} /usr/lib/cni
         [ ! -d /opt/cni/bin ] || mount --bind {host} /opt/cni/bin"
    );
    guide.sh(host, &plugins)?.success().map(drop)
}

/// CoreDNS as a pod behind its Service, with the program of this machine.
fn start_dns(guide: &Guide<'_>, kubectl: &str) -> anyhow::Result<()> {
    let usual = "cluster.local:53 {\n    kubernetes cluster.local\n}\n";
    let corefile = usual.to_owned() + &fs::read_to_string(guide.dir.join("Corefile.blue"))?;
    fs::write(guide.dir.join("Corefile"), corefile)?;
    let program = newer("coredns")?;
    let paths =
        [program.as_path(), &guide.dir.join("Corefile"), "/lib".as_ref(), "/lib64".as_ref()].map(Path::to_owned);
    let named = || paths.iter().filter(|path| path.exists()).zip('a'..);
    let mounts = Vec::from_iter(named().map(|(path, name)| json!({"name": name, "mountPath": path})));
    let volumes = Vec::from_iter(named().map(|(path, name)| json!({"name": name, "hostPath": {"path": path}})));
    let container = json!({
        "name": "dns", "image": "nginx", "imagePullPolicy": "Never", "command": [program, "-conf", paths[1]],
        "volumeMounts": mounts, "readinessProbe": {"tcpSocket": {"port": 53}, "periodSeconds": 2},
    });
    let metadata = json!({"name": "dns", "labels": {"app": "dns"}});
    let pod = json!({"containers": [container], "volumes": volumes, "nodeName": "w1", "dnsPolicy": "Default"});
    let service =
        json!({"selector": {"app": "dns"}, "clusterIP": Kubernetes::DNS, "ports": [{"port": 53, "protocol": "UDP"}]});
    let items = [("Pod", pod), ("Service", service)]
        .map(|(kind, spec)| json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}));
    fs::write(guide.dir.join("dns.json"), json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    let apply =
        format!("{kubectl}; kubectl apply -f dns.json; kubectl wait --for condition=Ready pod/dns --timeout 20s");
    eventually("CoreDNS is ready", SETTLE_TIMEOUT, || guide.sh("m1", &apply)?.success()).map(drop)
}

#[test]
#[ignore = "needs Kubernetes: tests/scripts/newer.sh"]
fn pods_pass_their_probes_and_answer_behind_services() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let mut guide = Guide::open(lab, "../guests")?;
        lab.import_with("nginx", &[r#"CMD ["serve"]"#])?;
        HOSTS.iter().try_for_each(|(host, _)| prepare(&guide, host))?;
        let kubectl = &Kubernetes::on(lab, &HOSTS)?.environment;
        // Without the flag, the command would ask the public registry.
        guide.blocks[0] = guide.blocks[0].replace("--quiet", "--quiet --no-resolve-image");
        guide.next("m1", "")?;
        guide.sh("w1", &guide.blocks[0])?.success()?;
        guide.next("m1", "")?;
        start_dns(&guide, kubectl)?;
        guide.next("m1", kubectl)?;
        let calls = guide.blocks.pop_front().context("the calls")?;
        let sh = |lines: &str| guide.sh("m1", &format!("{kubectl}\n{lines}"))?.success();
        let answer = || {
            HOSTS.iter().try_for_each(|(_, address)| {
                let said = eventually("all answer", SETTLE_TIMEOUT, || sh(&format!("HOST={address}\n{calls}")))?;
                let names = Vec::from_iter(said.lines().filter_map(|line| line.split('-').next()));
                ensure!(names == ["web", "stock", "web"], "{said}");
                // After a rollout, kube-proxy may still lead to a pod that has ended.
                let outside = eventually("the NodePort answers", SETTLE_TIMEOUT, || {
                    lab.at_switch(["curl", "-sSf", "-m5", &format!("http://{address}:30080")])?.success()
                })?;
                ensure!(outside.starts_with("web-"), "{outside}");
                Ok(())
            })
        };
        answer()?;

        let spread = "{\"spec\": {\"template\": {\"spec\": {\"nodeName\": \"m1\"}}}}";
        sh(&format!("kubectl patch deployment web -p '{spread}'; kubectl rollout status deployment/web --timeout 3m"))?;
        answer()?;
        let restarts = sh("kubectl get pods -l app=web -o 'jsonpath={..restartCount}'")?;
        ensure!(restarts.split(' ').all(|count| count == "0"), "{restarts}");
        // CoreDNS is on the other host.
        eventually("a pod sees another's own address", SETTLE_TIMEOUT, || {
            let client = sh("kubectl get pod dns -o 'jsonpath={.status.podIP}'")?;
            let server = sh("kubectl get pods -l app=web -o 'jsonpath={.items[0].status.podIP}'")?;
            let seen = sh(&format!("kubectl exec dns -- timeout 3 wget -qO- http://{server}/cgi-bin/client"))?;
            ensure!(seen.trim() == client, "{seen} instead of {client}");
            Ok(())
        })?;

        sh("kubectl delete --wait deployment/web daemonset/member pod/dns; shoal service rm stock")?;
        eventually("no address is left", SETTLE_TIMEOUT, || sh("shoal network rm blue"))?;
        guide.end()
    })
}
