#!/usr/bin/env bash
# Runs the checks of the project:
#     test.sh                      the short suite: nearly all tests of the crates, and labs for the core
#     test.sh --rest               what CI runs after it: lint, the other tests, three virtual machines, and seeds of the simulation
#     test.sh --full               both, the slow tests, and all that needs a second build; run it before a release
#     test.sh --changed [COMMIT]   lint, and the tests for what has changed since COMMIT (default: HEAD)
#     test.sh --quick              only the tests that need no root
#     test.sh -p PACKAGE…          lint and tests of these packages
# All steps run, even after a failure. The last line counts the tests, and the exit status is 0 if all steps passed.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. deploy/build.sh
. deploy/steps.sh
. deploy/suites.sh

usage() { sed -n '2,8s/^# //p' deploy/test.sh; }

# The suites of tests/suites.txt that run, the groups of deps.sh that they need, and a filterset that narrows them.
suites="quick short long pure rest" tools="lab test" filter='all()'
case ${1:-} in
    '') mode=short suites="quick short" tools="lab short" ;;
    --quick) mode=quick suites="quick long pure" tools= ;;
    --rest) mode=rest suites="long rest" ;;
    --full) mode=full suites="$suites slow" ;;
    --changed) mode=changed ;;
    -p* | --package* | --workspace) mode=packages selected=("$@") ;;
    -h | --help) usage; exit ;;
    *) mode= ;;
esac
case $mode:$# in
    short:0 | quick:1 | rest:1 | full:1 | changed:[12] | packages:*) ;;
    *) echo "test: unknown arguments: $*" >&2; usage >&2; exit 2 ;;
esac
is() { [[ " $* " == *" $mode "* ]]; }
if is changed; then
    since=$(git rev-parse --quiet --verify "${2:-HEAD}^{commit}") || { echo "test: ${2:-HEAD} is not a commit" >&2; exit 2; }
    has_nextest || { echo "test: --changed needs nextest: cargo install --locked cargo-nextest" >&2; exit 2; }
    changes=$(git diff --name-only --no-renames "$since"; git ls-files --others --exclude-standard)
    [ -n "$changes" ] || { echo "test: nothing has changed since ${2:-HEAD}"; exit; }
    filter=$(deploy/affected.sh <<<"$changes") || exit
fi
# Whether a path that matches this pattern has changed, with --changed.
changed() { grep -qE "$1" <<<"${changes:-}"; }

# Somebody who edits compiles again and again. The other modes use the crates as the quickstart has compiled them.
if is changed packages; then incremental=1; else incremental=0; fi
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-$incremental}

is_root() { [ "$(id -u)" -eq 0 ]; }
wanted=$suites
if ! is_root && ! is quick; then
    ! is rest full || { echo "test: run $1 as root: its tests create network namespaces, mounts and cgroups" >&2; exit 1; }
    echo "test: without root, this runs only the tests that need none; the others create network namespaces, mounts and cgroups"
    suites=${suites/ short/} tools=
    suites=${suites/ rest/}
fi
deps build || exit 1

work=$(mktemp -d)
output=$work/output
# The process group of each step that runs beside the others.
declare -A beside=()
trap '[ ${#beside[@]} -eq 0 ] || kill -- "${beside[@]/#/-}" 2>/dev/null; rm -rf "$work"' EXIT
# A test that cannot run on this machine adds a line to this file.
export SHOAL_TEST_SKIPPED=$work/skipped
touch "$output" "$SHOAL_TEST_SKIPPED" "$work/tests" "$work/began"

# Installs and downloads what the later steps need. It mostly waits, so it runs beside the first ones.
fetch() {
    # shellcheck disable=SC2086 # a list of names
    [ -z "$tools" ] || deps $tools || return
    is rest full || return 0
    have vagrant || install_packages vagrant
    # If one of these fails, the step that needs it tries again.
    [ "$(uname -m)" != x86_64 ] || (repo=$PWD && . tests/scripts/vm/machine.sh && kernel)
    ! have micromamba || is rest || tests/scripts/newer.sh --fetch
    ! have micromamba || deploy/audit.sh --fetch
    ! have micromamba || deploy/lint-page.sh --fetch
    return 0
}

fetched() {
    local status=0
    wait "$fetcher" || status=$?
    cat "$work/fetched"
    return $status
}

build() {
    # The labs run the program, which is of another package.
    [[ ${selected[*]} != *shoal-tests* ]] || build_program --quiet || return
    built_tests >"$work/tests"
}

# Prints the tests of these suites.
tests_in() { awk -v suites=" $* " 'index(suites, " " $1 " ")' "$work/tests"; }

tests() {
    local total
    [ -n "$(tests_in "$suites")" ] || { echo "test: there is no test that this run could try" >&2; return 1; }
    # Only nextest knows what a filterset selects.
    is changed || total=$(tests_in "$suites" | wc -l)
    tests_in "$suites" | if has_nextest; then
        nextest_tests "$filter"
    else
        # Some of the other tests need the whole machine.
        plain_tests "$(if is short quick; then echo 2; else echo 1; fi)"
    fi | progress "${total:-}" | tee -a "$output"
}

# Tests of clusters mostly wait, and these checks only compute. So they get the time that the tests leave. The kernel
# shares the processors among sessions before it looks at the priority of a process (sched(7), "autogroup").
# start_beside NAME COMMAND…
start_beside() {
    setsid sh -c '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec chrt --idle 0 "$@"' sh "${@:2}" \
        </dev/null >"$work/$1" 2>&1 &
    beside[$1]=$!
}

# Waits for a command of `start_beside`, and prints its output.
await() {
    local status=0
    wait "${beside[$1]}" || status=$?
    unset "beside[$1]"
    grep -v '^PASS ' "$work/$1" | tee -a "$output"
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

# Runs a command whose results count in the last lines.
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
    [ "$record" -nt "$work/began" ] || return 0
    echo "== the slowest tests"
    sed -nE 's/.*<testcase name="([^"]*)" classname="([^"]*)".* time="([0-9]+).*/\3 \2 \1/p' "$record" | sort -rn |
        awk 'NR <= 20 { printf "%6d s  %s %s\n", $1, $2, $3 }'
}

# Says what this run has not checked.
left_out() {
    local suite missing=()
    sed 's/^/== skipped: /' "$SHOAL_TEST_SKIPPED"
    for suite in $wanted; do [[ " $suites " == *" $suite "* ]] || missing+=("$suite"); done
    [ ${#missing[@]} -eq 0 ] || echo "== left out: $(tests_in "${missing[@]}" | wc -l) tests that need root; run this again as root"
    ! is quick || echo "== left out: $(tests_in short rest | wc -l) tests that need root; run ./deploy/test.sh, and then with --rest"
    ! is short ||
        echo "== left out: $(tests_in long pure rest | wc -l) longer tests, lint and three virtual machines; run ./deploy/test.sh --rest as root"
    ! is quick short rest ||
        echo "== left out: $(tests_in slow | wc -l) slow tests, the long simulation and others' newer programs; run ./deploy/test.sh --full as root"
}

fetch </dev/null >"$work/fetched" 2>&1 &
fetcher=$!

# The program to which a test upgrades a cluster. It comes first, because both builds write the same file.
! is full || step next tests/scripts/upgrade.sh --build
step build build
build_status=$?
step deps fetched || exit 1
[ -z "$tools" ] || before=$(belongings)
if is full; then start_beside lint deploy/lint.sh --full; elif ! is short quick; then start_beside lint deploy/lint.sh "${selected[@]}"; fi
if is rest && [ $build_status -eq 0 ]; then
    tests_in pure >"$work/pure-tests"
    # They may wait long for a processor, so the usual limit is one of processor time.
    # shellcheck disable=SC2016 # for the inner shell
    start_beside pure bash -c '. deploy/suites.sh; ulimit -t $test_timeout_s; test_timeout_s=3600; plain_tests 2 <"$0"' \
        "$work/pure-tests"
    # Its build waits for lint's, or it could take cargo's lock before nextest has had it.
    # shellcheck disable=SC2016
    start_beside simulation sh -c 'tail --pid="$0" -f /dev/null; exec tests/scripts/simulate.sh --short' "${beside[lint]}"
fi
if [ $build_status -eq 0 ]; then step tests tests; else skip tests "the build has failed"; fi
if is rest full; then
    step_with vagrant vagrant env -C deploy/vagrant VAGRANT_HOME="$PWD/target/vagrant" \
        VAGRANT_DOTFILE_PATH="$PWD/target/vagrant/machines" vagrant validate --ignore-provider
    if [ $build_status -eq 0 ] && [ "$(uname -m)" = x86_64 ]; then
        step machines counted tests/scripts/vm/cluster.sh --short "$built/shoal"
    else
        skip machines "they need a build for x86_64"
    fi
fi
if is full; then step_with micromamba newer counted tests/scripts/newer.sh; fi
if is rest full || changed '^(Cargo\.lock|deny\.toml)'; then step_with micromamba audit deploy/audit.sh; fi
if is rest full || changed '^cli/src/ui/|\.py$'; then step_with micromamba page deploy/lint-page.sh; fi
if is rest full || changed '^\.github/'; then step_with micromamba workflows deploy/lint-workflows.sh; fi

for name in lint pure simulation; do [ -z "${beside[$name]:-}" ] || step $name await $name; done
# The simulation has a build of its own, and uses all cores.
if is full || changed '^manager/(raft|state)/'; then step simulation counted tests/scripts/simulate.sh --check; fi
[ -z "$tools" ] || step left left

is short quick || slowest
echo "== the time of each step$(is short quick || echo "; of those that run beside the tests, only the rest counts")"
printf '%s\n' "${step_times[@]}"
left_out
grep '^FAIL  ' "$output"
not_run=$(wc -l <"$SHOAL_TEST_SKIPPED")
echo "test: $(($(count passed) - not_run)) passed, $(($(count failed) + $(count 'timed out'))) failed, $not_run skipped;" \
    "$([ ${#failed[@]} -eq 0 ] && echo "no step failed" || echo "failed steps: ${failed[*]}")${skipped[*]:+; skipped steps: ${skipped[*]}}"
# A release needs every step and every test.
[ ${#failed[@]} -eq 0 ] && { ! is full || [ $((${#skipped[@]} + not_run)) -eq 0 ]; }
