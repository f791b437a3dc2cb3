"""Takes a project of tests/testdata/projects through 20 releases, while a client uploads files. It runs on m1.

After each command, a request must get the right version, and no acknowledged upload or row may be missing.
"""

import hashlib
import http.client
import itertools
import json
import random
import shutil
import sys
import threading
from pathlib import Path

from tools import Fault, commit, ensure, files, git, query, run, shoal, volume, write

# The clone, the release's defect, and the commands that follow its `up`.
RELEASES = [
    ("old", "", ""),
    ("fresh", "", ""),
    ("fresh", "migration", "rollback"),
    ("old", "", "rollback"),
    ("fresh", "", "experiment up"),
    ("old", "import", ""),
    ("fresh", "", "restart rollback"),
    ("fresh", "errors", "rollback"),
    ("old", "", "down up"),
    ("old", "migration", "revert"),
    ("fresh", "", "restart up"),
    ("fresh", "import", "rollback down revert"),
    ("old", "", "rollback rollback"),
    ("fresh", "migration", ""),
    ("old", "errors", ""),
    ("fresh", "", "restart experiment up"),
    ("old", "", "rollback up"),
    ("fresh", "migration", "down revert"),
    ("old", "", "experiment rollback"),
    ("fresh", "", "down up"),
]

DJANGO_MIGRATION = """from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("shop", "{last}")]
    operations = [migrations.RunSQL("{sql}")]
"""

# The database, the file with the version, and the path and text of a migration.
PROJECTS = {
    "django": ("db.sqlite3", "shop/release.py", "shop/migrations/{name}.py", DJANGO_MIGRATION),
    "node": ("apps/api/data/app.db", "release.js", "migrations/{name}.sql", "{sql};\n"),
}
NAME = sys.argv[3]
DATABASE, RELEASE_FILE, MIGRATION_FILE, MIGRATION = PROJECTS[NAME]
SECRET = "SECRET=of-the-old-server"


def request(method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    """Asks the proxy of m1. The status is 0 if there is no whole answer."""
    connection = http.client.HTTPConnection("172.31.0.11", timeout=20)
    try:
        connection.request(method, path, body, {"Host": f"{NAME}.test"})
        answer = connection.getresponse()
        return answer.status, answer.read()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error).encode()
    finally:
        connection.close()


def set_version(directory: Path, version: str, defect: str = "") -> None:
    prefix = "exports." if NAME == "node" else ""
    write(directory / RELEASE_FILE, f'{prefix}VERSION = "{version}"\n{prefix}DEFECT = "{defect}"\n'.encode())


class Campaign:
    def __init__(self) -> None:
        self.origin = Path(NAME, "origin").absolute()
        self.clone = self.origin.with_name("old")
        # The version that must run, the one that a rollback returns to, and the last one in a good commit.
        self.version = self.previous = self.good_version = self.good_commit = ""
        self.migrations = ["0000_initial"]
        self.uploads = {f"old-{number}": random.Random(number).randbytes(5000) for number in range(3)}
        self.rows: set[str] = set()
        self.numbers = itertools.count()
        self.said = ""
        # Keeps the client from writing while the judge copies the database.
        self.pause = threading.Lock()

        shutil.copytree(Path(__file__).parents[2] / "testdata/projects" / NAME, self.origin)
        write(self.origin / ".gitignore", b".env\nmedia/\njobs.log\n__pycache__/\n*.sqlite3*\n*.db*\n")
        git(self.origin, "init")
        commit(self.origin, "Begin")
        git(self.origin, "clone", ".", self.clone)
        write(self.clone / ".env", SECRET.encode())
        for name, content in self.uploads.items():
            write(self.clone / "media" / name, content)
        (self.clone / DATABASE).parent.mkdir(parents=True, exist_ok=True)
        run("sqlite3", self.clone / DATABASE, "pragma journal_mode = wal; create table local (n)")

    def shoal(self, *words: str, status: int = 0) -> None:
        self.said = shoal(*words, cwd=self.clone, status=status).stdout

    def release(self, number: int, clone: str, defect: str) -> None:
        version, name = f"{number:02}", f"{number:04}_release"
        sql = "drop table missing" if defect == "migration" else f"create table release_{version} (n)"
        migration = self.origin / MIGRATION_FILE.format(name=name)
        write(migration, MIGRATION.format(last=self.migrations[-1], sql=sql).encode())
        set_version(self.origin, version, defect)
        head = commit(self.origin, f"Release {version}")
        self.clone = self.origin.with_name(clone)
        if clone == "fresh":
            shutil.rmtree(self.clone, ignore_errors=True)
            git(self.origin, "clone", ".", self.clone)
        else:
            git(self.clone, "fetch")
            git(self.clone, "reset", "--hard", head)
            run("sqlite3", self.clone / DATABASE, f"insert into local values ({number})")
        if number == 1:
            # Git ignores the secret and the uploads only from the second release on.
            write(self.clone / ".gitignore", b"")
        self.shoal("up", status=5 if defect else 0)
        if defect == "migration":
            migration.unlink()
        else:
            self.migrations.append(name)
        self.previous = self.version
        if not defect:
            self.version, self.good_version, self.good_commit = version, version, head

    def up(self) -> None:
        git(self.clone, "reset", "--hard")
        self.shoal("up")
        self.version = self.good_version

    def revert(self) -> None:
        """Deploys the last good commit again."""
        git(self.clone, "reset", "--hard", self.good_commit)
        self.up()

    def rollback(self) -> None:
        jobs = volume(NAME) / "content/jobs.log"
        before = jobs.read_text()
        self.shoal("stack", "rollback", NAME)
        self.version, self.previous = self.previous, self.version
        ensure(jobs.read_text() == before, "the rollback has run the migration")

    def restart(self) -> None:
        """The edit must not arrive."""
        set_version(self.clone, f"{self.version}-edit")
        self.shoal("compose", "restart")

    def experiment(self) -> None:
        set_version(self.clone, "experiment")
        self.shoal("compose", "run", "--build", "--rm", "-T", "web", "true", status=None)
        ensure("--build would change the files" in self.said, "the command is not refused")

    def down(self) -> None:
        self.shoal("down", "-v")
        shoal("volume", "prune", "--all", "--force", host="w1")

    def upload(self) -> bool:
        with self.pause:
            name = f"new-{next(self.numbers)}"
            content = random.Random(name).randbytes(5000)
            if request("PUT", f"/media/{name}", content)[0] != 201:
                return False
            self.uploads[name] = content
            self.rows.add(f"{name}|{hashlib.sha256(content).hexdigest()}")
            return True

    def client(self, ends: threading.Event) -> None:
        while not ends.wait(0.3):
            self.upload()

    def judge(self, command: str) -> None:
        content = volume(NAME) / "content"
        with self.pause:
            media = files(content / "media")
            lost = [name for name, upload in self.uploads.items() if media.get(name) != upload]
            ensure(not lost, f"{len(lost)} of {len(self.uploads)} uploads are lost, such as {lost[:3]}")
            lost = self.rows - query(content / DATABASE, "select name, digest from shop_upload")
            ensure(not lost, f"{len(lost)} of {len(self.rows)} rows are lost")
            tables = query(content / DATABASE, "select name from sqlite_master")
            ensure(f"release_{self.good_version}" in tables, "the migration has not run")
        if command == "down":
            return
        wanted = {"loaded": self.version, "file": self.version, "env": SECRET}
        for _ in range(4):
            status, body = request("GET", "/")
            ensure(status == 200 and json.loads(body) == wanted, f"the answer is {status} {body[:200]}, not {wanted}")
        ensure(self.upload(), "an upload has failed")

    def run(self) -> None:
        for number, (clone, defect, commands) in enumerate(RELEASES, 1):
            print(f"{NAME} {number}: up from the {clone} clone", f"(defect: {defect})" if defect else "", commands)
            self.release(number, clone, defect)
            self.judge("up")
            for command in commands.split():
                getattr(self, command)()
                self.judge(command)


def main() -> None:
    campaign, ends = Campaign(), threading.Event()
    client = threading.Thread(target=campaign.client, args=[ends])
    client.start()
    try:
        campaign.run()
        ends.set()
        client.join()
        for name, content in campaign.uploads.items():
            ensure(request("GET", f"/media/{name}") == (200, content), f"the site does not serve {name}")
        print(f"ok    {NAME} has all {len(campaign.uploads)} uploads and {len(campaign.rows)} rows")
    except Fault as fault:
        sys.exit(f"{campaign.said}FAIL  {NAME}: {fault}")
    finally:
        ends.set()
        shoal("stack", "rm", NAME, status=None)


if __name__ == "__main__":
    main()
