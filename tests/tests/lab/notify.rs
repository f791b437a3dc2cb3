//! Notifications and heartbeats. The judge is an HTTP server on the lab's router.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::{
    fs::{self, File},
    process::{Child, Command, Stdio},
    time::Duration,
};

use super::survive::leader;

const TIMEOUT: Duration = Duration::from_secs(90);
const URL: &str = "http://172.31.0.1:9100/hidden";

/// Prints each request with its status. It refuses all while the file `busy` exists.
const SERVER: &str = r#"
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        status = 429 if os.path.exists("busy") else 200
        print(status, self.command, self.rfile.read(int(self.headers.get("Content-Length", 0))).decode(), flush=True)
        self.send_response(status)
        self.end_headers()
    do_GET = do_POST
server = http.server.ThreadingHTTPServer(("172.31.0.1", 9100), Handler, bind_and_activate=False)
server.socket.bind(server.server_address)
server.server_activate()
print("listening", flush=True)
server.serve_forever()
"#;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_failure_reaches_the_webhook_although_the_leader_dies() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        let dir = lab.dir("m1")?;
        let (log, busy) = (dir.join("requests"), dir.join("busy"));
        let mut server = Command::new("nsenter");
        server.arg(format!("--net={}", lab.switch_netns()?.display())).args(["/usr/bin/python3", "-c", SERVER]);
        let _server = Server(server.current_dir(&dir).stdout(File::create(&log)?).stderr(Stdio::null()).spawn()?);
        let gets = |start: &str, part: &str| {
            eventually(&format!("{start} {part}"), TIMEOUT, || {
                let all = fs::read_to_string(&log)?;
                ensure!(all.lines().any(|line| line.starts_with(start) && line.contains(part)), "{all}");
                Ok(all)
            })
        };
        lab.import("page")?;
        gets("listening", "")?;

        let set = || lab.shoal("m2", ["cluster", "update", "--notify", URL, "--heartbeat-url", URL]);
        fs::write(&busy, "")?;
        let mut shown = set()?.failure(2)?;
        ensure!(shown.contains("429"), "{shown}");
        fs::remove_file(&busy)?;
        shown += &set()?.success()?;
        gets("200 POST", "TEST")?;
        gets("200 GET", "")?;

        fs::write(&busy, "")?;
        let job = "service create -d --name nightly --mode replicated-job --restart-condition none page sh -c";
        lab.shoal("m1", job.split(' ').chain(["echo private; exit 7"]))?.success()?;
        gets("429 POST", "JobFailed")?;
        for command in ["info", "audit"] {
            shown += &lab.shoal("m1", [command, "--format", "json"])?.success()?;
        }
        let first = leader(lab, "m1")?;
        lab.lab(["kill", &first])?.success()?;
        fs::remove_file(&busy)?;
        gets("200 POST", "`JobFailed` of `nightly`: `a task has failed with exit code 7`")?;
        let all = gets("200 POST", &format!("WARNING `ManagerMissing` on `{first}`"))?;
        ensure!(!all.contains("private"), "{all}");
        shown += &fs::read_to_string(lab.dir(&first)?.join("daemon.log"))?;
        ensure!(!shown.contains("/hidden"), "{shown}");
        lab.lab(["start", &first])?.success().map(drop)
    })
}
