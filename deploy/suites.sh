# Lists the tests of the build with their suites, and runs some of them: `. deploy/suites.sh`, after build.sh.
# A test is a line with five fields, separated by tabs: its suite, package and name, its program, and that program's directory.
# shellcheck shell=bash

# How long a test may take without nextest, which has limits of its own.
test_timeout_s=1200
# How often the number of finished tests is shown.
progress_every_s=30

has_nextest() { cargo nextest --version >/dev/null 2>&1; }

# Reads cargo's messages in JSON, and prints the tests that their programs do not ignore, each without its suite.
tests_of_programs() {
    local message dir package program all ignored name
    grep -E '"profile":\{[^}]*"test":true' | while read -r message; do
        [[ $message =~ \"manifest_path\":\"([^\"]*)/Cargo.toml\".*\"executable\":\"([^\"]*)\" ]] ||
            { echo "suites: cannot read this message of cargo: $message" >&2; return 1; }
        dir=${BASH_REMATCH[1]} program=${BASH_REMATCH[2]}
        package=$(sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$dir/Cargo.toml")
        all=$("$program" --list --format terse) && ignored=$("$program" --list --format terse --ignored) || return
        comm -23 <(sort <<<"$all") <(sort <<<"$ignored") | sed -n 's/: test$//p' |
            while read -r name; do printf '%s\t%s\t%s\t%s\n' "$package" "$name" "$program" "$dir"; done
    done
}

# with_suites TABLE: reads tests, and puts the suite before each, as the table says. Fails if a row of a selected package names no
# test: after a rename, that test would silently be in another suite.
with_suites() {
    # shellcheck disable=SC2154 # build.sh sets it
    awk -F '\t' -v selected="${selected[*]}" '
        NR == FNR {
            if (split($0, word, " ") >= 2 && word[1] !~ /^#/) { suite[++rows] = word[1]; package[rows] = word[2]; start[rows] = word[3] }
            next
        }
        {
            best = 0
            has_tests[$1] = 1
            for (row = 1; row <= rows; row++) {
                if (package[row] != $1 || substr($2, 1, length(start[row])) != start[row]) continue
                if (!best || length(start[row]) > length(start[best])) best = row
                is_used[row] = 1
            }
            print ($2 ~ /(^|::)slow_/ ? "slow" : best ? suite[best] : "short") "\t" $0
        }
        END {
            for (row = 1; row <= rows; row++) {
                if (suite[row] !~ /^(quick|short|long|pure|rest)$/) problem = "there is no suite " suite[row]
                else if ((selected == "--workspace" || has_tests[package[row]]) && !is_used[row]) problem = package[row] " has no test " start[row]
                else continue
                print "suites: " problem >"/dev/stderr"
            }
            exit problem != ""
        }' "$1" -
}

# Builds the tests, and prints them.
built_tests() {
    # shellcheck disable=SC2154 # deps.sh sets it
    build_tests --quiet --message-format=json-render-diagnostics | tests_of_programs | with_suites "$deps_repo/tests/suites.txt"
}

# nextest_tests FILTER: reads tests, and runs those that this filterset selects too.
nextest_tests() {
    local filters
    mapfile -t filters < <(awk -F '\t' -v also="$1" '
        { names[$2] = names[$2] "|" $3 }
        END { for (it in names) print "--filterset=package(=" it ") & test(/^(" substr(names[it], 2) ")$/) & (" also ")" }')
    cargo nextest run --locked --cargo-profile quick "${selected[@]}" --no-tests=pass --status-level pass --color never \
        --filterset='none()' "${filters[@]}" </dev/null 2>&1
}

# Runs one test as nextest does: in a process of its own, which NEXTEST tells it, and with the variables of .cargo/config.toml.
one_test() {
    local package name program dir said
    IFS=$'\t' read -r _ package name program dir <<<"$1"
    # A pipe would stay open for as long as a child of the test lives.
    said=$(mktemp) || return
    if env -C "$dir" NEXTEST=1 PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}" timeout --foreground --kill-after=10 "$test_timeout_s" \
        "$program" --exact "$name" >"$said" 2>&1 </dev/null; then
        echo "PASS [] $package $name"
    else
        printf 'FAIL [status %s] %s %s\n%s\n' $? "$package" "$name" "$(sed 's/^/    /' "$said")"
    fi
    rm -f "$said"
}

# plain_tests JOBS: reads tests, and runs so many at a time. Prints the same kinds of lines as nextest.
plain_tests() {
    export -f one_test
    export test_timeout_s
    # shellcheck disable=SC2016 # for the inner shell
    xargs --no-run-if-empty --delimiter='\n' --max-args=1 --max-procs="$1" bash -c 'one_test "$1"' bash | {
        local line passed=0 failures=()
        while IFS= read -r line; do
            echo "$line"
            case $line in
                'PASS [] '*) passed=$((passed + 1)) ;;
                'FAIL [status '*) failures+=("$line") ;;
            esac
        done
        printf '%s\n' "Summary [] $passed passed, ${#failures[@]} failed" "${failures[@]}"
        [ ${#failures[@]} -eq 0 ]
    }
}

# progress [TOTAL]: passes a runner's output on, but only counts the tests that pass.
progress() {
    local line finished=0 shown=$SECONDS
    while IFS= read -r line; do
        [[ $line =~ ^\ *(PASS|FAIL|TIMEOUT)\ \[ ]] && finished=$((finished + 1))
        [[ $line =~ ^\ *PASS\ \[ ]] || echo "$line"
        if ((SECONDS >= shown + progress_every_s)); then
            shown=$SECONDS
            echo "== tests: $finished${1:+ of $1} have run"
        fi
    done
}
