#!/bin/sh
# Lets the user who has called sudo open the daemon's socket, so that a context can reach this host as that user.
set -eu
if [ -n "${SUDO_USER:-}" ] && [ "$SUDO_USER" != root ]; then
    settings=/etc/shoal/daemon.toml
    group=$(sed -n "s/^[[:space:]]*socket-group *= *[\"']\{0,1\}\([^\"' ]*\).*/\1/p" $settings)
    if [ -z "$group" ]; then
        if SHOAL_HOST=unix:///run/shoal/shoal.sock shoal info </dev/null 2>&1 | grep -q '^Managers locked: after'; then
            echo "that needs a restart, which would lock this manager: set socket-group in $settings yourself, or log in as root" >&2
            exit 1
        fi
        group=shoal
        groupadd --system --force $group
        changed=$(mktemp)
        trap 'rm -f "$changed"' EXIT
        { sed '/^#socket-group/d' $settings && printf '\nsocket-group = "%s"\n' $group; } >"$changed"
        shoal config check "$changed" >/dev/null
        cat "$changed" >$settings
        systemctl restart shoal
    fi
    usermod --append --groups "$group" "$SUDO_USER"
fi
