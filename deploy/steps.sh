# Runs named steps, and collects their times and the names of those that fail or are skipped: `. deploy/steps.sh`, then
# `step NAME COMMAND…`.

failed=()
skipped=()
step_times=()

step() {
    local name=$1 begin=$SECONDS status=0
    shift
    echo "== $name: $*"
    "$@" || status=1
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
