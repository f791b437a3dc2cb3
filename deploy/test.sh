#!/usr/bin/env bash
# Runs the checks of the project:
#     test.sh                      as in CI: lint, the tests of every feature, and three virtual machines
#     test.sh --full               also the slow tests, and all that needs a second build; run it before a release
#     test.sh --changed [COMMIT]   lint, and the tests for what has changed since COMMIT (default: HEAD)
#     test.sh --quick              only the crates whose tests need no root
#     test.sh -p PACKAGE…          lint and tests of these packages
# All steps run, even after a failure. The last line counts the tests, and the exit status is 0 if all steps passed.
set -uo pipefail
cd "$(dirname "$0")/.."
. deploy/deps.sh
. deploy/steps.sh

if [ "$*" = --quick ]; then
    deps build || exit 1
    # One selection of packages, so that their dependencies are compiled once.
    exec cargo test --locked --no-fail-fast --lib --tests --quiet \
        --package=shoal-{common,template,proto,state,control,plan,guest,compose,flags,docker,client,swarm}
fi

usage() { sed -n '2,7s/^# //p' deploy/test.sh; }

packages=(--workspace)
# A test whose name begins with `slow_` runs only with --full.
selection=(-- --skip ::slow_)
case ${1:-} in
    '') mode=ci ;;
    --full) mode=full selection=() ;;
    --changed) mode=changed ;;
    -p* | --package* | --workspace) mode=packages packages=("$@") ;;
    -h | --help) usage; exit ;;
    *) mode= ;;
esac
case $mode:$# in
    ci:0 | full:1 | changed:[12] | packages:*) ;;
    *) echo "test: unknown arguments: $*" >&2; usage >&2; exit 2 ;;
esac
if [ "$mode" = changed ]; then
    since=$(git rev-parse --quiet --verify "${2:-HEAD}^{commit}") || { echo "test: ${2:-HEAD} is not a commit" >&2; exit 2; }
    cargo nextest --version >/dev/null 2>&1 ||
        { echo "test: --changed needs nextest: cargo install --locked cargo-nextest" >&2; exit 2; }
    changes=$(git diff --name-only --no-renames "$since"; git ls-files --others --exclude-standard)
    [ -n "$changes" ] || { echo "test: nothing has changed since ${2:-HEAD}"; exit; }
    filter=$(deploy/affected.sh <<<"$changes") || exit
    selection=(--filterset "$filter" "${selection[@]}")
fi
is() { [[ " $* " == *" $mode "* ]]; }
# Whether a path that matches this pattern has changed, with --changed.
changed() { grep -qE "$1" <<<"${changes:-}"; }

if is ci full; then
    # Such a run compiles everything once, and a panic names its line without debug information too.
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-0}
fi

if [ "$(id -u)" -ne 0 ]; then
    echo "test: run as root: the tests create network namespaces, nftables tables, mounts and cgroups" >&2
    exit 1
fi
deps build || exit 1

output=$(mktemp)
fetching=$(mktemp -d)
linter=
trap '[ -z "$linter" ] || kill -- -"$linter"; rm -rf "$output" "$fetching"' EXIT

# Installs and downloads what the later steps need. It mostly waits, so it runs beside the first ones.
fetch() {
    deps lab test || return
    is ci full || return 0
    have vagrant || install_packages vagrant
    # If one of these fails, the step that needs it tries again.
    [ "$(uname -m)" != x86_64 ] || (repo=$PWD work=$fetching && . tests/scripts/vm/machine.sh && kernel)
    ! have micromamba || is ci || tests/scripts/newer.sh --fetch
    ! have micromamba || deploy/audit.sh --fetch
    ! have micromamba || deploy/lint-page.sh --fetch
    return 0
}

fetched() {
    local status=0
    wait "$fetcher" || status=$?
    cat "$fetching/log"
    return $status
}

tests() {
    if cargo nextest --version >/dev/null 2>&1; then
        cargo nextest run --locked "${packages[@]}" --no-fail-fast --no-tests=pass "${selection[@]}" 2>&1 | tee -a "$output"
    else
        cargo test --locked "${packages[@]}" --no-fail-fast --tests "${selection[@]}" 2>&1 | tee -a "$output"
    fi
}

# Tests of clusters mostly wait, and these checks only compute. So they get the time that the tests leave. The kernel
# shares the processors among sessions before it looks at the priority of a process (sched(7), "autogroup").
start_lint() {
    setsid sh -c '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec chrt --idle 0 "$@"' sh deploy/lint.sh "$@" \
        </dev/null >"$fetching/lint" 2>&1 &
    linter=$!
}

linted() {
    local status=0
    wait "$linter" || status=$?
    linter=
    tee -a "$output" <"$fetching/lint"
    return $status
}

# What tests could leave on this machine. Other links and mounts may come from modules and packages.
belongings() {
    ip netns list | cut -d ' ' -f 1
    for type in bridge macvlan veth vxlan; do ip -oneline link show type "$type" | cut -d ' ' -f 2; done
    nft list tables
    cut -d ' ' -f 5 /proc/self/mountinfo | grep -E '^/(tmp|run/shoal|var/lib/shoal)' || true
    pgrep -af 'lab-host-init|supervise /|shoal daemon' || true
}

# Fails if the tests have left something. The last processes may need a moment to end.
left() {
    local more
    for _ in {1..20}; do
        more=$(comm -13 <(sort <<<"$before") <(belongings | sort))
        [ -n "$more" ] || return 0
        sleep 0.5
    done
    echo "$more"
    return 1
}

# Runs a command whose tests count in the last line.
counted() {
    "$@" 2>&1 | tee -a "$output"
}

# Adds up the numbers before a word in the runners' summary lines. (nextest also prints the output of a failed test,
# which has such a line too, but indents it.)
count() {
    sed 's/\x1b\[[0-9;]*m//g' "$output" | grep -E '^( *Summary \[|test result:)' |
        grep -oE "[0-9]+ $1" | awk '{ n += $1 } END { print n + 0 }'
}

# The 20 slowest tests of this run, if nextest has recorded them.
slowest() {
    local record=target/nextest/default/junit.xml
    [ "$record" -nt "$fetching/began" ] || return 0
    echo "== the slowest tests"
    sed -nE 's/.*<testcase name="([^"]*)" classname="([^"]*)".* time="([0-9]+).*/\3 \2 \1/p' "$record" | sort -rn |
        awk 'NR <= 20 { printf "%6d s  %s %s\n", $1, $2, $3 }'
}

touch "$fetching/began"
! is ci full || echo "test: from a new clone this takes up to an hour on two cores; 'deploy/test.sh --changed' is quicker"
fetch </dev/null >"$fetching/log" 2>&1 &
fetcher=$!

# The program to which a test upgrades a cluster. It comes first, because both builds write target/debug/shoal.
! is full || step next tests/scripts/upgrade.sh --build
# All steps select the same packages, so that each dependency is compiled only once. `--tests` beside `--bins` gives both
# the same features. The lab tests run the `shoal` binary that `--bins` leaves in the target directory.
step build cargo build --locked "${packages[@]}" --bins --tests --examples --quiet
build_status=$?
step deps fetched || exit 1
before=$(belongings)
if is full; then start_lint --full; else start_lint "${packages[@]}"; fi
if [ $build_status -eq 0 ]; then step tests tests; else skip tests "the build has failed"; fi
if is ci full; then
    step_with vagrant vagrant env -C deploy/vagrant VAGRANT_HOME="$PWD/target/vagrant" \
        VAGRANT_DOTFILE_PATH="$PWD/target/vagrant/machines" vagrant validate --ignore-provider
    if [ $build_status -eq 0 ] && [ "$(uname -m)" = x86_64 ]; then
        step machines tests/scripts/vm/cluster.sh --short target/debug/shoal
    else
        skip machines "they need a build for x86_64"
    fi
fi
if is full; then step_with micromamba newer counted tests/scripts/newer.sh; fi
if is ci full || changed '^(Cargo\.lock|deny\.toml)'; then step_with micromamba audit deploy/audit.sh; fi
if is ci full || changed '^cli/src/ui/|\.py$'; then step_with micromamba page deploy/lint-page.sh; fi
if is ci full || changed '^\.github/'; then step_with micromamba workflows deploy/lint-workflows.sh; fi

step lint linted
# The simulation has a build of its own, and uses all cores.
if is full || changed '^manager/(raft|state)/'; then step simulation counted tests/scripts/simulate.sh --check; fi
step left left

slowest
echo "== the time of each step; lint runs beside the tests, so only its rest counts"
printf '%s\n' "${step_times[@]}"
! is ci || echo "== only --full runs the slow tests, and the steps next, newer and simulation"
passed=$(count passed)
broken=$(( $(count failed) + $(count 'timed out') ))
ignored=$(( $(count ignored) + $(count skipped) ))
echo "test: $passed passed, $broken failed, $ignored ignored;" \
    "$([ ${#failed[@]} -eq 0 ] && echo "no step failed" || echo "failed steps: ${failed[*]}")${skipped[*]:+; skipped steps: ${skipped[*]}}"
# A release needs every step.
[ ${#failed[@]} -eq 0 ] && { ! is full || [ ${#skipped[@]} -eq 0 ]; }
