#!/bin/sh
# Lets the user who has called sudo open the daemon's socket, so that a context can reach this host as that user.
# It follows deploy/install.sh, and uses its functions and variables.
# shellcheck disable=SC2154
if [ -n "${SUDO_USER:-}" ] && [ "$SUDO_USER" != root ]; then
    group=$(setting socket-group '')
    if [ -z "$group" ]; then
        if info 'Managers locked' | grep -q '^after'; then
            echo "that needs a restart, which would lock this manager: set socket-group in $settings yourself, or log in as root" >&2
            exit 1
        fi
        group=shoal
        groupadd --system --force $group
        changed=$(mktemp)
        trap 'rm -f "$changed"' EXIT
        { sed '/^#socket-group/d' "$settings" && printf '\nsocket-group = "%s"\n' $group; } >"$changed"
        shoal config check "$changed" >/dev/null
        cat "$changed" >"$settings"
        systemctl restart shoal
    fi
    usermod --append --groups "$group" "$SUDO_USER"
fi
