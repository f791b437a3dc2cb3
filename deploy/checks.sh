# Scripts that print what they have checked source this: `. deploy/checks.sh`.

passed=0
failed=0

# check SENTENCE COMMAND…: succeeds if the command does, and prints its last line. After a failure, prints its output.
check() {
    local sentence=$1 found
    shift
    if found=$("$@" 2>&1); then
        passed=$((passed + 1))
        found=${found##*$'\n'}
        echo "ok    $sentence${found:+ ($found)}"
    else
        failed=$((failed + 1))
        echo "FAIL  $sentence${found:+: $found}"
    fi
}

# within SECONDS COMMAND…: retries until the command succeeds or the time is over. `patience` multiplies the time, and
# `poll_s` is the pause between two tries.
within() {
    local end=$((SECONDS + $1 * ${patience:-1})) said
    shift
    until said=$("$@" 2>&1); do
        [ $SECONDS -lt "$end" ] || { echo "$said"; return 1; }
        sleep "${poll_s:-0.1}"
    done
    echo "$said"
}

# demo_image FILE [BUSYBOX]: writes an image of busybox for `shoal image import`. Its program `serve` answers HTTP with the
# container's host name, and `idle` does nothing.
demo_image() {
    local root applet
    root=$(mktemp -d)
    mkdir -p "$root"/{bin,www,etc,tmp}
    cp "${2:-$(command -v busybox)}" "$root/bin/busybox"
    for applet in $(busybox --list); do
        [ "$applet" = busybox ] || ln -sf busybox "$root/bin/$applet"
    done
    echo 'root:x:0:0:root:/:/bin/sh' >"$root/etc/passwd"
    cat >"$root/bin/serve" <<'SH'
#!/bin/sh
trap 'exit 0' TERM INT
hostname > /www/index.html
httpd -f -p 80 -h /www &
wait
SH
    cat >"$root/bin/idle" <<'SH'
#!/bin/sh
trap 'exit 0' TERM INT
sleep 86400 &
wait
SH
    chmod 755 "$root" "$root/bin/serve" "$root/bin/idle"
    tar -C "$root" -cf "$1" .
    rm -rf "$root"
}
