#!/usr/bin/env python3
"""Chooses the cases for ask.sh, and compares its answers.

judge.py cases COUNT            prints the cases of CI, and this many seeded ones
judge.py record DOCKER          prints those of Docker's answers that CI compares
judge.py compare DOCKER SHOAL   compares the answers from one machine
judge.py recorded SHOAL         compares with the recorded answers
"""

import random
import re
import shlex
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).parent

# A case takes at most one entry of each group. A group's entries exclude each other.
GROUPS: list[dict[str, str]] = [
    {"user": "-u app", "number": "-u 1234", "user-group": "-u app:mail", "root": "-u root"},
    {"group-add": "--group-add mail --group-add 777"},
    {
        "cap-add": "--cap-add NET_ADMIN --cap-drop CHOWN",
        "cap-all": "--cap-add ALL --cap-drop MKNOD",
        "cap-none": "--cap-drop ALL --cap-add NET_RAW",
        "privileged": "--privileged",
    },
    {"read-only": "--read-only"},
    {"init": "--init"},
    {"tty": "-t"},
    {"tmpfs": "--tmpfs /run", "tmpfs-options": "--tmpfs /sized:size=1m,mode=750,exec,uid=7"},
    {
        "directory": "-v @/app:/app",
        "directory-ro": "-v @/app:/app:ro",
        "nested": "-v @/inner:/app/inner:ro -v @/app:/app -v @/zone:/app/zone",
        "workdir": "-v @/app:/app -w /app/work",
    },
    {"volume": "-v /srv"},
    {"dev": "-v @/dev:/dev", "dri": "-v /dev/dri:/dev/dri", "card": "-v /dev/card:/dev/card"},
    {
        "device": "--device /dev/card",
        "device-dri": "--device /dev/dri/card",
        "device-renamed": "--device /dev/card:/dev/other:r",
    },
    {"passwd": "-v @/passwd:/etc/passwd:ro", "etc": "-v /etc"},
    {"localtime": "-v @/zone:/etc/localtime:ro"},
    {"no-new-privileges": "--security-opt no-new-privileges"},
    # The probe runs in a shell whose file has a capability.
    {"capable": ""},
    {"host": "--network host", "none": "--network none", "unnamed": ""},
    {"add-host": "--add-host extra:192.0.2.7"},
    # runc sometimes raises the soft limit of open files to the hard one, so they are equal here.
    {"ulimit": "--ulimit nofile=444 --ulimit msgqueue=4000:5000"},
    {"shm": "--shm-size 3m"},
    {"home-empty": "-e HOME=", "home": "-e HOME=/given"},
    {"term-empty": "-e TERM=", "term": "-e TERM=vt100"},
]
FLAGS = {name: flags for group in GROUPS for name, flags in group.items()}
EXECS = {
    "exec": "",
    "exec-t": "-t",
    "exec-u": "-u app",
    "exec-u-t": "-u 1234:8 -t",
    "exec-w-e": "-w /srv -e A=b -e HOME=",
    "exec-privileged": "--privileged",
}

# The cases of CI. Together they have each entry of both tables.
FIXED = [
    "unnamed exec exec-t exec-u exec-privileged",
    "user group-add capable no-new-privileges workdir passwd device-dri host add-host exec exec-w-e",
    "privileged dri tty term tmpfs home-empty exec exec-t",
    "root dev tty term-empty read-only none add-host nested exec exec-u-t",
    "number init capable no-new-privileges cap-none card device localtime ulimit shm "
    "tmpfs-options home-empty exec exec-privileged",
    "user-group cap-add etc volume device-renamed directory-ro home tty exec",
    "cap-all dri device-dri directory init tty host exec",
]

# The paths that Docker covers with a mount, if the kernel has them.
COVERED = {
    "/proc/acpi",
    "/proc/asound",
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
}
COVERED |= {
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/sys",
    "/proc/sysrq-trigger",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/firmware",
}
# Every kernel has these.
COMMON = {"/proc", "/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/sys"}
# This begins a fact that depends on the machine. It is not recorded.
LOCAL = "local "

# The facts by case and role.
Answers = dict[tuple[str, str], set[str]]


def words_of(case: str) -> list[str]:
    """The entries of a case, which follow from its name."""
    number = int(case.rpartition("-")[2])
    if case.startswith("fixed"):
        return FIXED[number - 1].split()
    chance = random.Random(number)
    words = [chance.choice(list(group)) for group in GROUPS if chance.random() < 0.35]
    return words + ["exec", *chance.sample(list(EXECS)[1:], 2)]


def run_flags(words: list[str]) -> str:
    named = [] if {"host", "unnamed"} & set(words) else ["-h box"]
    return " ".join(named + [FLAGS[word] for word in words if FLAGS.get(word)])


def print_cases(count: int) -> None:
    missing = {*FLAGS, *EXECS} - set(" ".join(FIXED).split())
    assert not missing, f"no case of CI has {missing}"
    for case in [f"fixed-{n + 1}" for n in range(len(FIXED))] + [f"seed-{n + 1}" for n in range(count)]:
        words = words_of(case)
        execs = [part for word in words if word in EXECS for part in (word, EXECS[word])]
        print(shlex.join(["try", case, "/capable/sh" if "capable" in words else "/bin/sh", run_flags(words), *execs]))


def parse(path: str | Path) -> Answers:
    answers: Answers = defaultdict(set)
    for line in Path(path).read_text(errors="replace").splitlines():
        case, role, *fact = line.split()
        answers[case, role].add(" ".join(fact))
    return answers


def mount(fact: str) -> list[str]:
    _, path, kind, *flags = fact.split()
    if path.startswith("/sys/fs/cgroup"):
        # Version 1 has a tmpfs with a mount for each hierarchy, and version 2 has one mount.
        return [LOCAL + fact] + ([" ".join(["mount cgroups", *flags])] if kind != "tmpfs" else [])
    if path == "/sbin/docker-init":
        # The type and the flags are those of the machine's file system.
        return [f"mount {path}"]
    return [LOCAL + fact if path.startswith(("/proc", "/sys")) and path not in COMMON else fact]


def capabilities(fact: str, host: set[str]) -> str:
    """Prints a large set as what it lacks of the host's."""
    _, name, digits = fact.split()
    own = int(digits, 16)
    of_host = int(next(it for it in host if it.startswith("status CapBnd")).split()[2], 16)
    return f"status {name} all but {of_host & ~own:x}" if own.bit_count() > 30 else f"status {name} {own:x}"


def normalise(fact: str, host: set[str]) -> list[str]:
    fact = re.sub(r"\b[0-9a-f]{12}\b", "ID", fact.replace("'", ""))
    fact = re.sub(r"\b(fixed|seed)-\d+$", "NAME", fact)
    fact = re.sub(r"\b172\.\d+\.0\.\d+\b", "ADDRESS", fact)
    fact = re.sub(r"pipe:\[\d+\]", "pipe", fact)
    if fact.startswith("mount "):
        return mount(fact)
    if fact.startswith("status Cap"):
        return [capabilities(fact, host)]
    if fact.startswith("status SigIgn"):
        # glibc's posix_spawn leaves signal 32 ignored, as on a lab host. Neither a shell nor Docker can change that.
        return [f"status SigIgn: {int(fact.split()[2], 16) & ~(1 << 31):x}"]
    if fact.startswith("limit ") and fact in host and "open files" not in fact:
        return []
    if fact.startswith("apparmor"):
        return [LOCAL + re.sub("(docker|shoal)-default", "default", fact)]
    # /dev/core is there if the kernel has /proc/kcore.
    if fact.startswith(("cgroup ", "file /dev/core ")):
        return [LOCAL + fact]
    return [re.sub(r"^(descriptor \d+ /dev/pts/)\d+", r"\1N", fact).removesuffix(" 0,0")]


def read(path: str) -> Answers:
    """Reads what ask.sh has printed. A limit that is the host's gives no fact."""
    raw = parse(path)
    host = raw.pop(("host", "host"))
    answers: Answers = {}
    for key, facts in raw.items():
        answers[key] = facts if key[1] == "said" else {new for fact in facts for new in normalise(fact, host)}
        if mounted := {fact.split()[1] for fact in facts if fact.startswith("mount ")}:
            covered = {path for path in COVERED if f"has {path}" in host}
            bare = covered - mounted
            answers[key].add("uncovered " + ("all" if bare == covered else " ".join(sorted(bare)) or "none"))
    return answers


def portable(answers: Answers) -> Answers:
    """The answers that are the same on every machine."""
    return {
        (case, role): {fact for fact in facts if not fact.startswith(LOCAL)}
        for (case, role), facts in answers.items()
        if case.startswith(("fixed", "odd"))
    }


def print_record(answers: Answers) -> None:
    """Prints each fact of a case once, after the roles that have it."""
    roles: dict[tuple[str, str], list[str]] = defaultdict(list)
    for (case, role), facts in sorted(portable(answers).items()):
        for fact in facts if role != "said" else []:
            roles[case, fact].append(role)
    for (case, fact), having in sorted(roles.items()):
        print(case, ",".join(having), fact)


def read_record() -> Answers:
    answers: Answers = defaultdict(set)
    for (case, roles), facts in parse(HERE / "answers.txt").items():
        for role in roles.split(","):
            answers[case, role] |= facts
    return answers


@dataclass(frozen=True)
class Rule:
    """An accepted difference: a fact of Docker that matches the pattern becomes the replacement."""

    row: str
    when: frozenset[str]
    pattern: str
    replacement: str


def read_rules() -> list[Rule]:
    rules, row = [], ""
    for line in (HERE / "differences.txt").read_text().splitlines():
        if line.startswith("== "):
            row = line[3:]
        elif row and line:
            when, pattern, replacement = (part.strip() for part in line.split(";"))
            rules.append(Rule(row, frozenset(when.split()), pattern, replacement))
    manual = (
        (HERE / "../../../docs/containers.md").read_text().partition("### What a process sees")[2].partition("\n#")[0]
    )
    rows = {line.split("|")[1].strip() for line in manual.splitlines() if line.startswith("| ")} - {"What"}
    unmatched = rows ^ {rule.row for rule in rules}
    assert not unmatched, f"only one of docs/containers.md and differences.txt has the rows {unmatched}"
    return rules


def expected(facts: set[str], words: set[str], rules: list[Rule], used: set[str]) -> set[str]:
    """Turns Docker's facts into those that Shoal must give."""
    for rule in rules:
        if not all(w[1:] not in words if w[0] == "!" else w in words for w in rule.when):
            continue
        # Only an answer of the probe gains facts.
        new = {""} if any(fact.startswith("cwd ") for fact in facts) else set()
        changed = {re.sub(f"^(?:{rule.pattern})$", rule.replacement, fact) for fact in facts | new} - {""}
        if changed != facts:
            used.add(rule.row)
        facts = changed
    return facts


def compare(docker: Answers, shoal: Answers, is_local: bool) -> int:
    rules, used, differences, total = read_rules(), set[str](), 0, 0
    for case in sorted({case for case, _ in docker | shoal}):
        words = words_of(case) if "-" in case else []
        roles = sorted({role for it, role in docker | shoal if it == case} - {"said"})
        if any("fails" in side.get((case, "first"), ()) for side in (docker, shoal)):
            roles = ["first"]
        found: dict[tuple[str, str], list[str]] = defaultdict(list)
        for role in roles:
            context = {*(word for word in words if word not in EXECS), role}
            facts, given = docker.get((case, role), set()), shoal.get((case, role), set())
            context |= {"root-user"} if "status Uid: 0 0 0 0" in facts else set()
            wanted = expected(facts, context, rules, used)
            wanted = wanted if is_local else {fact for fact in wanted if not fact.startswith(LOCAL)}
            total += len(wanted)
            if ("fails" in wanted) != ("fails" in given):
                wanted, given = ({"fails" if "fails" in side else "runs"} for side in (wanted, given))
            for fact in wanted ^ given:
                found[fact, "docker" if fact in wanted else "shoal "].append(role)
        if found:
            print(f"{case}: {run_flags(words) if words else ''}")
            for (fact, side), having in sorted(found.items()):
                print(f"    {side} {fact}    ({', '.join(having)})")
            for side, answers in (("docker", docker), ("shoal ", shoal)):
                for line in sorted(answers.get((case, "said"), ())):
                    print(f"    {side} said: {line}")
        differences += len(found)
    # Only the cases of CI are sure to meet each row.
    for row in [] if is_local else sorted({rule.row for rule in rules if LOCAL not in rule.pattern} - used):
        print(f"listed, but not found: {row}")
        differences += 1
    cases = {case for case, _ in docker}
    refused = sum("fails" in docker.get((case, "first"), ()) for case in cases)
    print(
        f"{len(cases)} cases, of which Docker refuses {refused}; {total} facts; "
        f"{differences} differences that are not listed"
    )
    return int(differences > 0)


def main() -> int:
    match sys.argv[1:]:
        case ["cases", count]:
            print_cases(int(count))
        case ["record", docker]:
            print_record(read(docker))
        case ["compare", docker, shoal]:
            return compare(read(docker), read(shoal), is_local=True)
        case ["recorded", shoal]:
            return compare(read_record(), portable(read(shoal)), is_local=False)
        case _:
            sys.exit(__doc__)
    return 0


if __name__ == "__main__":
    sys.exit(main())
