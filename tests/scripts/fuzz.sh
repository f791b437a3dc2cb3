#!/usr/bin/env bash
# Runs the tests of the parsers under libFuzzer, one on each core: fuzz.sh [MINUTES] [TARGET…]
# By default, all targets run for 10 minutes each. The target `layer` needs root. JOBS sets how many run at once.
# Inputs and logs stay in target/fuzz/TARGET, and the next run continues from them. The exit status is 0 if all passed.
#
# No target may panic. Each has an input, and most have more that must hold:
#   compose         a stack file and the files that it names: the output of `stack config` loads as the same project
#   dotenv          .env and env_file: any text in quotation marks is read back
#   template        a template: no error shows a value, and text without actions stays
#   flags           a command line, up to the spec: a refusal has a message
#   values          durations, sizes, ports, mounts and other values of flags: any text in quotation marks is one word
#   layer           a layer or the archive of a volume: nothing outside its directory changes, and the digest is right
#   store_damage    damage to the files of the Raft store: the store is refused, or nothing of it is lost
#   store_content   the store's files with valid checksums: a second start reads the same
#   backup          a backup, or a state with a valid digest: what is read is the same when it is written again
#   dns             a query, and what an upstream server sends: only a reply with the query's ID and question counts
#   request_head    the head of a request to a route: no dot segment and no forged X-Forwarded-* reaches a task
#   route           the value of --route: it is read back as it is written
#   proxy_protocol  a header of the PROXY protocol: the bytes after it change nothing
#   password_file   the password file of a route
#   pem             a certificate and its key: what was read can be read again
#   cni             a request of CNI, netavark or Docker: a container can always be disconnected, and CNI's answer is JSON
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
deps build fuzz

minutes=10
if [[ ${1:-} =~ ^[1-9][0-9]*$ ]]; then
    minutes=$1
    shift
fi
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/fuzz")

# The wrapper applies only to the crates of the workspace. shoal-tests is selected so that the other crates have the
# features of the tests, and are not compiled again.
programs=$(
    SHOAL_FUZZ_LIBRARY=$(libfuzzer) RUSTC_WORKSPACE_WRAPPER=$PWD/tests/fuzz/rustc.sh \
        cargo test --locked --profile quick --no-run --lib --bin shoal --message-format=json-render-diagnostics \
        --package=shoal{,-compose,-dns,-guest,-image,-manager,-proxy,-raft,-template,-tests} | jq -r '.executable // empty'
)

# A target is a test in a module `fuzz`.
declare -A program_of test_of
for program in $programs; do
    for test in $("$program" --list fuzz:: | sed -n 's/: test$//p'); do
        program_of[${test##*::}]=$program
        test_of[${test##*::}]=$test
    done
done
all=$(printf '%s\n' "${!test_of[@]}" | sort | xargs)
# shellcheck disable=SC2086  # one word a target
[ $# -gt 0 ] || set -- $all
for target; do
    [ -n "${test_of[$target]:-}" ] || { echo "fuzz: there is no target $target; expected one of: $all" >&2; exit 2; }
done

fuzz() {
    local dir=$out/$1 seconds=$((minutes * 60)) TIMEFORMAT='cpu %0U+%0S s' flags
    # The entropic schedule searches a list for each counter that an input reaches, which takes longer than the test.
    flags="-entropic=0 -max_total_time=$seconds -max_len=16384 -timeout=0 -print_final_stats=1"
    # libFuzzer's own timeout does not reach the thread of a test. After SIGABRT, it saves the input that hangs.
    if { time SHOAL_FUZZ_DIR=$dir SHOAL_FUZZ_FLAGS=$flags timeout --foreground -s ABRT -k 10 $((seconds + 300)) \
        "${program_of[$1]}" --exact "${test_of[$1]}" --nocapture; } >"$dir/log" 2>&1; then
        echo "fuzz: $1: ok, $(sed -n 's/^stat::number_of_executed_units: *//p' "$dir/log") inputs, $(tail -n1 "$dir/log")"
        touch "$dir/passed"
    else
        echo "fuzz: $1: FAILED, see $dir/log"
        grep -E -m1 -A1 'panicked at|ERROR' "$dir/log" | cut -c1-300 || true
        sed -n "s|.*Test unit written to \(.*\)|repeat it: SHOAL_FUZZ_INPUT=\1 cargo test --workspace ${test_of[$1]}|p" "$dir/log"
    fi
}

for target; do
    mkdir -p "$out/$target"
    rm -f "$out/$target/passed"
    while [ "$(jobs -rp | wc -l)" -ge "${JOBS:-$(nproc)}" ]; do wait -n || true; done
    fuzz "$target" &
done
wait
for target; do
    [ -e "$out/$target/passed" ] || exit 1
done
