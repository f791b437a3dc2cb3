# Runs named steps, and collects the names of those that fail: `. deploy/steps.sh`, then `step NAME COMMAND…`.

failed=()

step() {
    local name=$1 begin=$SECONDS
    shift
    echo "== $name: $*"
    if "$@"; then
        echo "== $name: ok, $((SECONDS - begin)) s"
    else
        echo "== $name: FAILED, $((SECONDS - begin)) s"
        failed+=("$name")
        return 1
    fi
}

# step_with PROGRAM NAME COMMAND…: runs the step if the program is installed, and says so if it is not.
step_with() {
    if command -v "$1" >/dev/null; then step "${@:2}"; else echo "== $2: SKIPPED, because $1 is not installed"; fi
}
