#!/bin/sh
# Lets the user who has called sudo open the daemon's socket, so that a context can reach this host as that user.
set -eu
if [ -n "${SUDO_USER:-}" ] && [ "$SUDO_USER" != root ]; then
    settings=/etc/shoal/daemon.toml
    group=$(sed -n 's/^socket-group *= *"\{0,1\}\([^" ]*\).*/\1/p' $settings)
    if [ -z "$group" ]; then
        # A restart must not reveal an earlier mistake.
        shoal config check >/dev/null
        group=shoal
        groupadd --system --force $group
        sed -i '/^#socket-group/d' $settings
        printf '\nsocket-group = "%s"\n' $group >>$settings
        systemctl restart shoal
    fi
    usermod --append --groups "$group" "$SUDO_USER"
fi
