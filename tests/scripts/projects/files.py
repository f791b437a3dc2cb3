"""One seeded history of a project with `.:/code`. It runs outside of the lab, because it kills a daemon.

These laws must hold:

- Whatever a command displaces is set aside, or equals a commit.
- A task's file stays in place until somebody sends it, or a rollback or a restore sets it aside.
- After status 0, each changed file has arrived. An `up` that is refused changes nothing.
- A repeated `up`, or a start of a task, changes nothing.
- A server's clone gets the same writes, and checks out each release. If Git can do that, the tracked files are equal.
- `sqlite3` finds each acknowledged row in place.
"""

import copy
import itertools
import random
import re
import shutil
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tools import LAB, PROGRAM, Fault, commit, ensure, files, git, query, run, shoal, volume, write

COMPOSE = """
name: STACK
x-usual: &usual
  image: demo
  pull_policy: never
  working_dir: /code
  stop_signal: SIGKILL
  volumes: [".:/code", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
services:
  migrate:
    <<: *usual
    command: test ! -e broken
    deploy: {placement: {constraints: [node.hostname==w1]}}
  web:
    <<: *usual
    command: idle
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 1s}
      rollback_config: {monitor: 1s}
"""
TRACKED = ["app.txt", "conf/site.txt", "lib/a.txt", "lib/deep/b.txt"]
IGNORED = [".env", "media/1.jpg", "media/2.jpg"]
UNTRACKED = ["notes.txt"]
# Only its header shows that the second is a database.
DATABASES = ["apps/api/data/app.db", "var/store"]
CHECKOUTS = ["first", "second", "tarball"]
# So many files make a merge last until its daemon is killed.
BULK = [f"bulk/{number:04}" for number in range(2000)]
STEPS = 8


@dataclass
class Release:
    commit: str
    files: dict[str, bytes]


@dataclass
class Expected:
    """What the judges know about the volume. A restore takes it back."""

    rows: set[str] = field(default_factory=set)
    # For each path, the content that has last arrived, and the content that a task has last written.
    arrived: dict[str, bytes] = field(default_factory=dict)
    written: dict[str, bytes] = field(default_factory=dict)


class History:
    def __init__(self, seed: int) -> None:
        self.random, self.numbers, self.stack = random.Random(seed), itertools.count(), f"h{seed}"
        self.root = Path(self.stack).absolute()
        self.origin, self.server = self.root / "origin", self.root / "server"
        self.expected = Expected()
        self.committed: set[bytes] = set()
        self.sent: set[bytes] = set()
        self.removed_by_user: set[bytes] = set()
        # The paths that a task has changed in any way, and those among them that it has made or removed.
        self.touched: set[str] = set()
        self.made_or_removed: set[str] = set()
        self.current = Release("", {})
        self.previous: Release | None = None
        self.saved: tuple[Expected, dict[str, bytes]] = Expected(), {}
        self.counts = dict.fromkeys(["commands", "checkouts by Git", "interrupted merges", "restores"], 0)
        self.said = ""

        write(self.origin / "compose.yaml", COMPOSE.replace("STACK", self.stack).encode())
        write(self.origin / ".gitignore", b".env\nmedia/\n*.db*\n")
        for path in TRACKED[:-1]:
            write(self.origin / path, self.new("commit"))
        git(self.origin, "init")
        commit(self.origin, "Begin")
        for clone in ["first", "second", "server"]:
            git(self.origin, "clone", ".", self.root / clone)
        self.checkout = self.root / "first"
        for path in IGNORED[:-1]:
            write(self.checkout / path, self.new("first"))
        self.local_row(self.checkout / DATABASES[0])

    def new(self, author: str) -> bytes:
        """A content that no other file has had."""
        return f"{author}-{next(self.numbers)}".encode()

    def live(self) -> dict[str, bytes]:
        return files(volume(self.stack) / "content") if self.current.commit else {}

    def shoal(self, *words: str, status: int | None = 0) -> int:
        print("shoal", *words, f"in {self.checkout.name}")
        self.counts["commands"] += 1
        done = shoal(*words, cwd=self.checkout, status=status)
        self.said = done.stdout
        return done.returncode

    # What users and tasks do to files.

    def edit(self) -> None:
        """Writes or removes a file, or fetches the volume's, for the next commit or in one checkout."""
        path = self.random.choice(TRACKED + IGNORED + UNTRACKED)
        place = "origin" if path in TRACKED else self.random.choice(CHECKOUTS)
        content = self.random.choice([self.new(place), self.new(place), None, self.live().get(path)])
        print(f"{place}: {path} = {content}")
        write(self.root / place / path, content)

    def local_row(self, database: Path | None = None) -> None:
        database = database or self.root / self.random.choice(CHECKOUTS) / self.random.choice(DATABASES)
        print(f"a row in {database.relative_to(self.root)}")
        database.parent.mkdir(parents=True, exist_ok=True)
        run("sqlite3", database, insert(self.new("local").decode()))

    def in_task(self, *words: str) -> None:
        shoal("compose", "exec", "-T", "web", *words, cwd=self.checkout)

    def task_write(self, path: str = "", removes: bool = False) -> None:
        path = path or self.random.choice(TRACKED + IGNORED + UNTRACKED)
        content = self.new("task") if not removes and self.random.random() < 0.8 else None
        print(f"task: {path} = {content}")
        self.touched.add(path)
        if content is None or path not in self.live():
            self.made_or_removed.add(path)
        if content is None:
            self.in_task("rm", "-f", path)
            self.expected.written.pop(path, None)
        else:
            self.in_task("sh", "-c", f"mkdir -p {Path(path).parent}; printf {content.decode()} >{path}")
            self.expected.written[path] = content
        write(self.server / path, content)

    def task_rows(self) -> None:
        """The rows stay in the log, as those of a program that is killed at each stop."""
        row = self.new("row").decode()
        print(f"task: {row}")
        self.in_task("mkdir", "-p", *(str(Path(path).parent) for path in DATABASES))
        for path in DATABASES:
            self.in_task("/usr/bin/sqlite3", path, ".dbconfig no_ckpt_on_close on", insert(row))
        self.expected.rows.add(row)

    # The commands.

    def prepare(self, checkout: str | None = None, extra: list[str] | None = None) -> Release:
        """Commits the edits, with extra files for this release only, and brings them into a checkout."""
        for path in ["broken", *BULK]:
            write(self.origin / path, None)
        version = self.new("version")
        for path in ["version", *(extra or [])]:
            write(self.origin / path, version)
        head = commit(self.origin, version.decode())
        self.committed.update(files(self.origin).values())
        self.checkout = self.root / (checkout or self.random.choice(CHECKOUTS))
        if self.checkout.name == "tarball":
            for path in ["broken", *BULK, *TRACKED]:
                write(self.checkout / path, None)
            git(self.origin, "archive", "--prefix", "tarball/", "--output", self.root / "release.tar", head)
            run("tar", "xf", "release.tar", cwd=self.root)
        else:
            git(self.checkout, "pull", "--ff-only")
        unsent = (*DATABASES, *(IGNORED if self.checkout.name != "tarball" else []))
        release = Release(head, {path: it for path, it in files(self.checkout).items() if not path.startswith(unsent)})
        self.sent.update(release.files.values())
        return release

    def up(self, status: int | None = 0) -> int:
        """After a refusal, the user removes a task's version, or the ignored files of the checkout."""
        while True:
            before = self.live()
            ended = self.shoal("up", status=None)
            if ended != 2:
                ensure(status in (None, ended), f"up has ended with {ended}")
                return ended
            ensure(self.live() == before, "a refused up has changed the volume")
            edited = set(re.findall(r'"/code/([^"]+)"', self.said))
            ensure(edited <= self.touched and (bool(edited) or "Git ignores it, and" in self.said), "up is refused")
            for path in edited:
                self.task_write(path, removes=True)
                self.removed_by_user.add(before[path])
            for path in IGNORED if "Git ignores it, and" in self.said else []:
                write(self.checkout / path, None)

    def deployed(self, release: Release) -> None:
        self.previous, self.current = self.current if self.current.commit else None, release
        self.judge_arrivals()

    def deploy(self, checkout: str | None = None) -> None:
        release = self.prepare(checkout)
        with self.judged():
            self.up()
            self.deployed(release)
        if self.random.random() < 0.3:
            with self.unchanged():
                self.shoal("up")
                self.judge_arrivals()

    def fail(self) -> None:
        release = self.prepare(extra=["broken"])
        with self.judged(goes_back=True):
            self.up(status=5)
            self.note_arrivals(release)
        # The stack is back already, so a rollback stays at this release.
        self.previous = self.current

    def kill(self) -> None:
        """Kills the worker's daemon when the first of many new files is in place."""
        release = self.prepare(extra=BULK)
        content = volume(self.stack) / "content"

        def has(path: str) -> bool:
            try:
                return (content / path).read_bytes() == release.files[path]
            except FileNotFoundError:
                return False

        with self.judged(), ThreadPoolExecutor() as pool:
            up = pool.submit(self.up, status=None)
            while not up.done() and not has(BULK[0]):
                time.sleep(0.002)
            run(PROGRAM, "lab", "--name", LAB, "kill", "w1")
            print(f"killed the daemon after {sum(map(has, BULK))} of {len(BULK)} files")
            self.counts["interrupted merges"] += has(BULK[0]) and not has("version")
            run(PROGRAM, "lab", "--name", LAB, "start", "w1")
            if up.result() != 0:
                print(self.said)
                self.up()
            self.deployed(release)

    def rollback(self) -> None:
        if self.previous:
            with self.judged(goes_back=True):
                self.shoal("stack", "rollback", self.stack)
                self.current, self.previous = self.previous, None if self.previous is self.current else self.current
                self.judge_arrivals()

    def start(self) -> None:
        with self.unchanged():
            self.shoal("service", "update", "--force", f"{self.stack}_web")

    def snapshot(self) -> None:
        self.shoal("snapshot", "create", f"{self.stack}_web")
        self.saved = copy.deepcopy(self.expected), self.live()
        shutil.rmtree(self.root / "saved", ignore_errors=True)
        shutil.copytree(self.server, self.root / "saved")

    def restore(self) -> None:
        self.expected, before = copy.deepcopy(self.saved)
        shutil.rmtree(self.server)
        shutil.copytree(self.root / "saved", self.server)
        with self.judged(before, goes_back=True):
            self.shoal("snapshot", "restore", f"{self.stack}_web")
        self.counts["restores"] += 1

    # The judges.

    @contextmanager
    def unchanged(self) -> Iterator[None]:
        before = self.live(), files(volume(self.stack) / "aside")
        yield
        ensure((self.live(), files(volume(self.stack) / "aside")) == before, "the volume has changed")

    @contextmanager
    def judged(self, before: dict[str, bytes] | None = None, goes_back: bool = False) -> Iterator[None]:
        before = before or self.live()
        yield
        live = self.live()
        safe = self.committed | self.removed_by_user | set(files(volume(self.stack) / "aside").values())
        for path, content in before.items():
            ensure(live.get(path) == content or content in safe, f"{path} with {content[:20]} is lost")
        for path, content in list(self.expected.written.items()):
            if live.get(path) != content:
                ensure(goes_back or content in self.sent, f"the task's {path} is not in place")
                del self.expected.written[path]
        for path in self.current.files.keys() - self.touched - set(DATABASES):
            ensure(live.get(path) == self.current.files[path], f"{path} has {live.get(path)}, not the release's")
        for path in DATABASES if self.expected.rows else []:
            lost = self.expected.rows - query(volume(self.stack) / "content" / path, "select name from rows")
            ensure(not lost, f"{path} has lost {lost}")
        self.judge_by_git(live)
        self.note_arrivals(self.current)

    def note_arrivals(self, release: Release) -> None:
        self.expected.arrived.update(release.files.items() & self.live().items())

    def judge_arrivals(self) -> None:
        live, arrived = self.live(), self.expected.arrived
        withheld = [path for path, it in self.current.files.items() if it not in (live.get(path), arrived.get(path))]
        ensure(not withheld, f"{withheld[:5]} has not arrived")

    def judge_by_git(self, live: dict[str, bytes]) -> None:
        git(self.server, "fetch")
        if git(self.server, "checkout", self.current.commit, status=None).returncode == 0:
            self.counts["checkouts by Git"] += 1
        else:
            # Git refuses to overwrite a task's edit. The server's admin keeps what the volume has at such paths.
            git(self.server, "checkout", "--force", self.current.commit)
            for path in self.touched:
                write(self.server / path, live.get(path))
        server = files(self.server)
        for path in {"version", "broken", *TRACKED, *BULK} - self.made_or_removed:
            ensure(live.get(path) == server.get(path), f"{path} has {live.get(path)}, with Git {server.get(path)}")

    def run(self) -> None:
        changes = [self.edit] * 5 + [self.task_write] * 2 + [self.task_rows, self.local_row]
        commands = [self.deploy] * 5 + [self.rollback, self.fail] * 2
        commands += [self.kill, self.start, self.snapshot, self.restore]
        self.deploy("first")
        self.task_rows()
        self.snapshot()
        for _ in range(STEPS):
            for change in self.random.choices(changes, k=3):
                change()
            self.random.choice(commands)()


def insert(row: str) -> str:
    return f"pragma journal_mode = wal; create table if not exists rows (name); insert into rows values ('{row}')"


def main() -> None:
    history = History(int(sys.argv[3]))
    try:
        history.run()
        print(", ".join(f"{what}: {count}" for what, count in history.counts.items()))
    except Fault as fault:
        sys.exit(f"{history.said}fault: {fault}")
    finally:
        shoal("stack", "rm", history.stack, status=None)


if __name__ == "__main__":
    main()
