//! Faults of containers and of single hosts.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};

use super::{DETECTION_TIMEOUT, finds, says, serve, sh, shoal, traces};

const CANARY: &str = "canary-7c1f";

#[test]
fn faults_of_containers_have_their_own_codes() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        for network in ["app", "back", "--attachable --subnet 192.168.9.0/30 tiny"] {
            shoal(lab, &format!("network create -d overlay {network}"))?;
        }
        serve(
            lab,
            "web",
            "m1",
            &format!("--network app --env KEY={CANARY} --container-label key={CANARY} page idle {CANARY}"),
        )?;
        serve(lab, "shy", "w1", "--network app -p 8080:80 page serve 127.0.0.1:80")?;
        serve(lab, "api", "w1", "--network app -p 8081:81 page serve")?;
        serve(lab, "postgres", "w1", "--network back page serve")?;
        serve(lab, "nowhere", "w9", "--detach --network app page serve")?;
        serve(lab, "crash", "w1", "--detach --restart-delay 0s page false")?;
        serve(
            lab,
            "sick",
            "w1",
            "--detach --restart-condition none --health-cmd false --health-interval 200ms --health-retries 1 page idle",
        )?;
        shoal(lab, "run -d --name last --network tiny page idle")?;
        shoal(lab, "run -d --name frozen -p 8083:80 page serve")?;
        traces(lab, "node:w1 node:m1:8083", "")?;
        shoal(lab, "pause frozen")?;
        let with_sidecar =
            ["service", "create", "--detach", "--name", "pair", "--constraint", "node.hostname==w1", "--sidecar"];
        lab.shoal("m1", [&with_sidecar[..], &["--name log page sh -c 'sleep 0.3; exit 4'", "page", "idle"]].concat())?
            .success()?;
        sh(lab, "m1", "setsid busybox httpd -p 8082 </dev/null >/dev/null 2>&1")?;
        serve(lab, "late", "w1", "--detach -p 8082:80 page serve")?;
        serve(lab, "hungry", "w1", "--limit-memory 16m page idle")?;
        // The kernel kills this child, and the container runs on.
        lab.shoal("m1", ["exec", "hungry.1", "tail", "/dev/zero"])?;

        says(&traces(lab, "web shy:80", "ListensOnLoopback listener w1")?, "127.0.0.1:80")?;
        traces(lab, "web shy", "ListensOnLoopback listener w1")?;
        says(&traces(lab, "web api:81", "NothingListens listener w1")?, ":80")?;
        traces(lab, "web api:80/udp", "NothingListens listener w1")?;
        traces(lab, "node:m1 node:w1:8081", "NothingListens listener w1")?;
        says(&traces(lab, "web postgres", "NoCommonNetwork name m1")?, "web.1 is on app, and postgres on back")?;
        says(&traces(lab, "web postgers", "UnknownName name m1")?, "did you mean postgres?")?;
        traces(lab, "shy 127.0.0.1:80", "")?;
        traces(lab, "shy 127.0.0.1:81", "NothingListens listener w1")?;
        traces(lab, "web 10.171.0.99:80", "NoBackend backend")?;
        traces(lab, "node:w1 node:m1:8083", "Paused listener m1")?;
        traces(lab, "web nowhere", "NoBackend backend")?;
        traces(lab, "node:w1 node:m1:8082", "PortTaken port m1")?;
        // A lab has no way to the servers of its resolv.conf.
        traces(lab, "web www.example.org", "UpstreamDnsDown name m1")?;

        serve(lab, "wall", "w1", "--network app --cap-add NET_ADMIN page serve")?;
        let wall = shoal(lab, "service ps -q wall")?;
        lab.inside(
            "w1",
            wall.trim(),
            ["nft", "table inet own { chain in { type filter hook input priority 0; tcp dport 80 drop; }; }"],
        )?
        .success()?;
        traces(lab, "web wall:80", "ContainerBlocks listener w1")?;

        let mut expected = vec![
            "CrashLoop w1 crash",
            "ListensOnLoopback w1 shy.1",
            "NothingListens w1 api.1",
            "PortTaken m1 late",
            "TaskGivenUp w1 sick",
            "TaskStuck nowhere",
            "UpstreamDnsDown m1",
            "AddressesLow tiny",
            "OutOfMemory w1 hungry.1",
            "Paused m1 frozen",
            "Unhealthy w1 pair",
        ];
        // Without a server in resolv.conf, none is down.
        let has_upstream =
            sh(lab, "m1", "cat /etc/resolv.conf || true")?.lines().any(|line| line.starts_with("nameserver"));
        expected.retain(|it| has_upstream || !it.starts_with("Upstream"));
        let found = finds(lab, &expected)?;
        says(&found[0], "exit code 1")?;
        let shown = lab.shoal("m1", ["doctor", "--node", "w1"])?.stdout;
        ensure!(
            shown.contains("Remedy: ") && !shown.contains("PortTaken") && shown.lines().all(|line| line.len() <= 80),
            "{shown}"
        );
        lab.shoal("m1", ["doctor", "--node", "w9"])?.failure(3)?;
        let bundle = shoal(lab, "support -o -")?;
        ensure!(bundle.contains("CrashLoop") && bundle.contains("web.1") && !bundle.contains(CANARY), "{bundle}");

        shoal(lab, "service rm web shy api nowhere crash sick late hungry pair")?;
        shoal(lab, "rm -f last frozen")?;
        finds(lab, &[]).map(drop)
    })
}

#[test]
fn output_reaches_syslog_and_journald_and_stays_in_the_log() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let got = lab.dir("m1")?.join("received");
        let receiver = format!(
            "import select, time, socket as s\n\
             a = [s.socket(s.AF_UNIX, s.SOCK_DGRAM), s.socket(s.AF_INET, s.SOCK_DGRAM)]\n\
             a[0].bind('/run/systemd/journal/socket'); a[1].bind(('127.0.0.1', 5514))\n\
             out = open({got:?}, 'wb', 0)\n\
             while True: out.write(select.select(a, [], [])[0][0].recv(65536)); time.sleep(0.02)"
        );
        let start = "mkdir -p /run/systemd/journal; setsid python3 -c \"$0\" </dev/null >/dev/null 2>&1 &";
        lab.exec("m1", ["sh", "-c", start, &receiver])?.success()?;
        eventually("the receiver listens", DETECTION_TIMEOUT, || Ok(std::fs::read(&got)?))?;
        shoal(lab, "run --name one --log-driver journald page echo first")?;
        shoal(
            lab,
            "run --name two --log-driver syslog --log-opt syslog-address=udp://127.0.0.1:5514 --log-opt tag=shop/{{.Name}} page echo second",
        )?;
        eventually("both lines arrive", DETECTION_TIMEOUT, || {
            let got = std::fs::read_to_string(&got)?;
            ensure!(
                ["MESSAGE=first\n", "CONTAINER_NAME=one\n", " m1 shop/two: second\n"].iter().all(|it| got.contains(it)),
                "{got}"
            );
            Ok(())
        })?;
        ensure!(shoal(lab, "logs two")? == "second\n");
        // No receiver stops no container.
        ensure!(
            shoal(lab, "run --rm --log-driver syslog --log-opt syslog-address=tcp://127.0.0.1:9 page echo third")?
                == "third\n"
        );
        // The receiver takes 50 lines a second. A container that waited for it would need minutes for the lines that no queue holds.
        let flood = "yes $(printf %01000d 0) | head -n 16000; touch /out/done";
        sh(lab, "m1", &format!("shoal run -d --name flood --log-driver journald -v out:/out page sh -c '{flood}'"))?;
        eventually("the container has written all lines, and the receiver has some", DETECTION_TIMEOUT, || {
            ensure!(lab.data("m1")?.join("volumes/out/done").exists(), "the container still writes");
            let lines = std::fs::read_to_string(&got)?.matches("CONTAINER_NAME=flood\n").count();
            ensure!((1..8000).contains(&lines), "the receiver has {lines} lines");
            Ok(())
        })
    })
}
