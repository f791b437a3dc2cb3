# Runs the tests of tunnel.rs under a kernel that has WireGuard. FILES: their binary, and the program `tunnel`.
set -eu
mkdir -p /t/deps /t/examples
mv /files/tunnel /t/examples/tunnel
mv /files/it-* /t/deps/tests
modprobe -a br_netfilter tun
/t/deps/tests --test-threads 1 tunnel::
lsmod | grep -w ^wireguard
