//! Containers and their processes.

use anyhow::ensure;

use super::Docker;

pub(super) fn run_in_the_foreground(docker: Docker) -> anyhow::Result<()> {
    let ended = docker.sh("docker run --rm page sh -c 'echo out; echo err >&2; exit 7'")?;
    ensure!((ended.status.code(), &*ended.stdout, &*ended.stderr) == (Some(7), "out\n", "err\n"), "{ended}");
    // More input than any buffer on its way holds, and all of it is there before the container is.
    docker.prints("head -c 8000000 /dev/zero | docker run --rm -i page wc -c", "8000000")?;
    docker.fails("docker run --rm page nowhere", 127, "executable file not found")?;
    docker.fails("docker run --rm --cpu-quota 5000 page true", 125, "HostConfig.CpuQuota")?;
    docker.fails("docker run --pull never --network nowhere page true", 125, "nowhere")?;
    docker.prints("docker ps -aq", "")?;

    docker.fails("docker run --name twice page sh -c 'echo x >>/count; exit $(wc -l </count)'", 1, "")?;
    docker.fails("docker start -a twice", 2, "")?;
    docker.prints("docker wait twice; docker container prune -f >/dev/null; docker ps -aq", "2")
}

pub(super) fn live_in_the_background(docker: Docker) -> anyhow::Result<()> {
    let id = docker.sh("docker run -d --name web -p 8000:80 --expose 53/udp -l a=b -m 64m page serve")?.success()?;
    let short = &id[..12];
    docker.prints("docker ps --format '{{.ID}} {{.Labels}}'", &format!("{short} a=b"))?;
    docker.prints(
        "docker port web 80 | head -n1; docker ps --format {{.Ports}} | grep -o 53/udp",
        "0.0.0.0:8000\n53/udp",
    )?;
    docker.soon_prints("curl -sS --max-time 3 http://127.0.0.1:8000/", "web")?;
    docker.fails("docker run --rm -p 8000:80 page true", 125, "8000")?;
    docker.fails("docker create --name web page true", 1, "web")?;
    docker.prints(&format!("docker stats --no-stream --format {{{{.MemUsage}}}} {short} | cut -d/ -f2"), "64MiB")?;
    docker.prints("docker stats --no-stream --format {{.Name}}; docker top web | grep -c httpd", "web\n1")?;

    docker.prints("echo in | docker exec -i -e A=1 -w /www web sh -c 'echo $(cat) $A $PWD'", "in 1 /www")?;
    // Input that the process leaves unread is no failure.
    docker.prints(
        "for n in 1 2 3 4 5 6; do yes | docker exec -i web head -1 || echo failed; done | xargs",
        "y y y y y y",
    )?;
    docker.fails("docker exec web sh -c 'echo oh >&2; exit 3'", 3, "oh")?;
    docker.fails("docker exec web nowhere", 127, "executable file not found")?;
    docker.sh("docker exec -d web touch /tmp/detached")?.success()?;
    docker.soon_prints("docker exec web ls /tmp/detached", "/tmp/detached")?;

    // Processes that read no input, and clients that read no output, hold up no other request.
    let stuck = "for n in 1 2 3 4; do docker exec -i web cat /dev/zero </dev/zero | sleep 999 & done >/dev/null 2>&1";
    docker.sh(stuck)?.success()?;
    docker.soon_prints("docker exec web pidof cat | wc -w", "4")?;
    docker.prints("docker exec web head -c 8000000 /dev/zero | docker exec -i web wc -c", "8000000")?;

    docker.prints("docker pause web; docker ps --format {{.State}}; docker unpause web", "web\npaused\nweb")?;
    docker.fails("docker rm web", 1, "stop the container before")?;
    let state = "docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' shop";
    docker.prints(&format!("docker rename web shop; docker restart -t 1 shop; {state}"), "shop\nrunning 0")?;
    docker.prints(&format!("docker kill shop; {state}"), "shop\nexited 137")?;
    docker.fails("docker exec shop true", 1, "is not running")?;
    docker.prints("docker start shop; docker stop shop; docker rm shop; docker ps -aq", "shop\nshop\nshop")
}

pub(super) fn have_terminals(docker: Docker) -> anyhow::Result<()> {
    docker.sh("docker run -dit --name shell page sh")?.success()?;

    std::fs::write(docker.dir.join("terminal.py"), TERMINAL)?;
    docker.prints("/usr/bin/python3 terminal.py", "")?;
    docker.prints("docker rm shell; docker ps -aq", "shell")
}

/// Each answer is text that the shell computes, so the echo of the command does not count.
const TERMINAL: &str = r##"
import os, pty, select, signal, termios

class Terminal:
    def __init__(self, line):
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            termios.tcsetwinsize(0, (31, 101))
            os.execvp("docker", line.split())
        self.shown = b""
    def ask(self, keys, answer):
        os.write(self.fd, keys)
        while answer not in self.shown:
            if select.select([self.fd], [], [], 0.5)[0]:
                self.shown += os.read(self.fd, 4096)
            else:
                # The command misses a change of size while its first request to resize is on its way.
                os.kill(self.pid, signal.SIGWINCH)
        self.shown = b""
    def has_size(self, size):
        self.ask(b'until [ "$(stty size)" = "%s" ]; do sleep 0.1; done; echo is-$((1+1))\n' % size, b"is-2")
    def end(self, keys):
        os.write(self.fd, keys)
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])

for line in "docker run --rm -it page sh", "docker exec -it shell sh":
    terminal = Terminal(line)
    terminal.ask(b"", b"# ")
    terminal.has_size(b"31 101")
    termios.tcsetwinsize(terminal.fd, (40, 120))
    terminal.has_size(b"40 120")
    assert terminal.end(b"exit 5\n") == 5, line

first = Terminal("docker attach --detach-keys ctrl-x shell")
first.ask(b"kept=6; echo is-$kept\n", b"is-6")
first.end(b"\x18")
second = Terminal("docker attach shell")
second.ask(b"echo is-$kept\n", b"is-6")
assert second.end(b"exit $kept\n") == 6
"##;

pub(super) fn share_their_ipc_and_fail_if_nobody_reads(docker: Docker<'_>) -> anyhow::Result<()> {
    docker
        .sh("docker run -d --name owner page idle; docker exec owner sh -c 'echo shared >/dev/shm/note'")?
        .success()?;
    let same = "docker exec owner readlink /proc/1/ns/ipc >ns; shoal run --rm --ipc container:owner page readlink /proc/1/ns/ipc | cmp - ns";
    docker.sh(same)?.success()?;
    docker.prints("docker run --rm --ipc container:owner page cat /dev/shm/note", "shared")?;
    docker.prints("{ shoal exec owner seq 1000000 || echo $? >status; } | head -n1; cat status", "1\n141")?;
    docker.fails("docker stop owner; docker run --rm --ipc container:owner page true", 125, "does not run")?;
    docker.sh("docker rm owner")?.success().map(drop)
}
