# Runs named steps, and collects their times and the names of those that fail or are skipped: `. deploy/steps.sh`, then
# `step NAME COMMAND…`.

failed=()
skipped=()
step_times=()

# Says each minute that a step is still at work, until this script ends. `read` waits without a child that would outlive it.
tick() {
    local minutes=0
    while ! read -rt 60 <> <(:) && kill -0 $$ 2>/dev/null; do echo "== $1: at work for $((++minutes)) min"; done
}

step() {
    local name=$1 begin=$SECONDS status=0 ticker
    shift
    echo "== $name: $*"
    tick "$name" &
    ticker=$!
    "$@" || status=1
    # After another signal, a subshell that has only just begun would run the script's trap.
    { kill -KILL "$ticker" && wait "$ticker"; } 2>/dev/null
    step_times+=("$(printf '%6d s  %s' $((SECONDS - begin)) "$name")")
    if [ $status -eq 0 ]; then
        echo "== $name: ok, $((SECONDS - begin)) s"
    else
        echo "== $name: FAILED, $((SECONDS - begin)) s"
        failed+=("$name")
    fi
    return $status
}

# skip NAME WHY
skip() {
    echo "== $1: SKIPPED, because $2"
    skipped+=("$1")
}

# step_with PROGRAM NAME COMMAND…: runs the step if the program is installed, and says so if it is not.
step_with() {
    if command -v "$1" >/dev/null; then step "${@:2}"; else skip "$2" "$1 is not installed"; fi
}
