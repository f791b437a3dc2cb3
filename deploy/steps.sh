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
