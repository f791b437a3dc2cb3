//! Docker is the judge on one host: seeded sequences of commands go to both, and after each the containers report which
//! name leads to which of them, and which they reach. `tests/scripts/docker-networks.sh` records Docker's answers.

mod steps;

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::Docker};
use std::{collections::BTreeSet, env, fs, ops::RangeInclusive, time::Duration};

use steps::Step;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/docker-networks.txt");
const RECORDED_SEEDS: RangeInclusive<u64> = 1..=2;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const DOCKER: &str = "docker --host unix:///run/docker.sock";

/// Runs in a container, with its mark, the names to ask for, and the addresses of all containers. Like the C library, it
/// reads the hosts file first. It then tries every address of a name.
const PROBE: &str = r#"
marks() { for ip; do timeout 1 wget -qO- "http://$ip/" 2>/dev/null & done | sort -u | xargs; }
for name in $2; do (
    ips=$(awk -v name=$name '$2 == name { print $1 }' /etc/hosts)
    [ -n "$ips" ] || ips=$(nslookup -type=a -timeout=1 -retry=1 $name. 127.0.0.11 2>&1 | awk '/^Address: 10\./ { print $2 }')
    [ -z "$ips" ] || echo "  $1 finds $name at: $(marks $ips)"
) & done
echo "  $1 reaches: $(marks $3)"
wait"#;

/// Shoal or Docker, on its host.
struct Engine<'l> {
    lab: &'l Lab,
    host: &'l str,
    program: &'l str,
}

impl Engine<'_> {
    fn sh(&self, script: &str) -> anyhow::Result<String> {
        self.lab.exec(self.host, ["sh", "-c", script, PROBE])?.success()
    }

    fn probe(&self, step: &Step) -> anyhow::Result<String> {
        let (program, mut script) = (self.program, String::from("all=$({ true;"));
        script.extend(step.askers.iter().map(|it| format!(" {program} exec {} ip -o -4 address &", it.name)));
        script += r" wait; } | sed -n 's/.* inet \(10[0-9.]*\).*/\1/p');";
        script.extend(step.askers.iter().map(|it| {
            format!(r#" {program} exec {} sh -c "$0" sh {} '{}' "$all" &"#, it.name, it.mark, it.asks_for.join(" "))
        }));
        let said = self.sh(&(script + " wait"))?;
        Ok(BTreeSet::from_iter(said.lines().map(|line| format!("{}\n", line.trim_end()))).into_iter().collect())
    }

    /// Returns each command with the answers after it. `expected` says when these have settled.
    fn run(&self, seed: u64, mut expected: Option<&str>) -> anyhow::Result<String> {
        let (program, mut all) = (self.program, String::new());
        for step in steps::of(seed) {
            self.sh(&format!("{program} {}", step.command)).with_context(|| all.clone())?;
            let (head, mut last) = (format!("$ {}\n", step.command), None);
            let wanted = expected.map(|rest| rest.split_at(rest[1..].find("\n$ ").map_or(rest.len(), |at| at + 2)));
            let answers = eventually(&format!("seed {seed}: {program} {head}"), SETTLE_TIMEOUT, || {
                let found = head.clone() + &self.probe(&step)?;
                let wanted = wanted.map(|(next, _)| next.to_owned()).or(last.replace(found.clone()));
                ensure!(
                    wanted.as_ref() == Some(&found),
                    "after\n{all}found\n{found}expected\n{}",
                    wanted.unwrap_or_default()
                );
                Ok(found)
            })?;
            (expected, all) = (wanted.map(|(_, rest)| rest), all + &answers);
        }
        self.sh(&format!("{program} ps -aq | xargs -r {program} rm -f; {program} network prune -f"))?;
        Ok(all)
    }
}

#[test]
fn names_and_paths_are_those_that_docker_has_given() -> anyhow::Result<()> {
    let recorded = fs::read_to_string(RECORDED)?;
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let mut sequences = recorded.split_inclusive("\n\n").skip(1).map(|it| it.trim_end().to_owned() + "\n");
        for seed in RECORDED_SEEDS {
            Engine { lab, host: "m1", program: "shoal" }.run(seed, Some(&sequences.next().context("a sequence")?))?;
        }
        Ok(())
    })
}

#[test]
#[ignore = "takes minutes: tests/scripts/docker-networks.sh"]
fn names_and_paths_are_those_of_a_running_docker() -> anyhow::Result<()> {
    let last = env::var("SHOAL_TEST_SEEDS").ok().map(|count| count.parse()).transpose()?;
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let version = Docker::on(lab, "w1", "")?.run(["version", "--format", "{{.Server.Version}}"])?.success()?;
        let mut all = format!("The answers of Docker Engine {version}");
        for seed in last.map_or(RECORDED_SEEDS, |last| 1..=last) {
            let answers = Engine { lab, host: "w1", program: DOCKER }.run(seed, None)?;
            all += &format!("\n{answers}");
            if last.is_none() {
                fs::write(RECORDED, &all)?;
            }
            Engine { lab, host: "m1", program: "shoal" }.run(seed, Some(&answers))?;
        }
        Ok(())
    })
}
