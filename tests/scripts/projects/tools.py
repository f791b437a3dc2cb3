"""What both campaigns use. Their first two arguments are the program and the name of the lab."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PROGRAM, LAB = sys.argv[1:3]
HOSTS = Path("/var/lib/shoal-lab", LAB, "hosts")
COMMAND_TIMEOUT_S = 240


class Fault(Exception):
    """A judge has found that Shoal did something wrong."""


def ensure(holds: object, fault: str) -> None:
    if not holds:
        raise Fault(fault)


def run(*words: str | Path, cwd: Path | None = None, status: int | None = 0) -> subprocess.CompletedProcess[str]:
    """Runs a command, and returns both of its streams as `stdout`. With `status=None`, it may end with any status."""
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(words, cwd=cwd, text=True, timeout=COMMAND_TIMEOUT_S, **streams)
    line = " ".join(map(str, words))
    ensure(status in (None, done.returncode), f"'{line}' ended with {done.returncode}:\n{done.stdout}")
    return done


def shoal(
    *words: str, cwd: Path | None = None, status: int | None = 0, host: str = "m1"
) -> subprocess.CompletedProcess[str]:
    return run(PROGRAM, "-H", HOSTS / host / "shoal.sock", *words, cwd=cwd, status=status)


def git(directory: Path, *words: str | Path, status: int | None = 0) -> subprocess.CompletedProcess[str]:
    return run("git", "-c", "user.name=Ann", "-c", "user.email=ann@shop.test", *words, cwd=directory, status=status)


def commit(repository: Path, subject: str) -> str:
    git(repository, "add", "--all")
    git(repository, "commit", "--message", subject)
    return git(repository, "rev-parse", "HEAD").stdout.strip()


def write(path: Path, content: bytes | None) -> None:
    """Writes a file, or removes it if there is no content."""
    if content is None:
        path.unlink(missing_ok=True)
    else:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def files(directory: Path) -> dict[str, bytes]:
    """The files below a directory, except those of Git."""
    paths = (path.relative_to(directory) for path in directory.rglob("*") if path.is_file())
    return {str(path): (directory / path).read_bytes() for path in paths if path.parts[0] != ".git"}


def volume(stack: str) -> Path:
    """The directory of the stack's copy on the worker."""
    found = list((HOSTS / "w1/data/volumes").glob(f"{stack}_copy*"))
    found = [path for path in found if ".replaced-" not in path.name]
    ensure(len(found) == 1, f"the copies of {stack} are {found}")
    return found[0]


def query(database: Path, select: str) -> set[str]:
    """Asks `sqlite3` about a copy of the database. At the original, it would move the log's rows into the main file."""
    with tempfile.TemporaryDirectory() as directory:
        for path in database.parent.glob(f"{database.name}*"):
            shutil.copy(path, directory)
        copy = Path(directory, database.name)
        damage = run("sqlite3", copy, "pragma integrity_check").stdout
        ensure(damage == "ok\n", f"{database.name} is damaged: {damage}")
        return set(run("sqlite3", copy, select).stdout.split())
