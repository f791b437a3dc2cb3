# A host for Shoal: Debian 12 on a network on which all instances reach each other. See docs/machines.md.
#     deploy/package.sh && limactl start --name m1 --mount-only "$PWD" deploy/lima/shoal.yaml
# This template was checked against Lima 2.2's source and examples, but never run.
minimumLimaVersion: 2.0.0
base: template:_images/debian-12
cpus: 1
memory: 1GiB
disk: 10GiB
networks:
- lima: user-v2
# Shoal runs the containers.
containerd:
  system: false
  user: false
# At the first boot: installs the package from the mounted project, and imports an image made of busybox.
provision:
- mode: system
  script: |
    #!/bin/bash
    set -euo pipefail
    [ ! -e /var/lib/shoal/provisioned ] || exit 0
    # Lima repeats a failing probe for hours, so the probe also passes once this script has failed.
    trap '[ -e /var/lib/shoal/provisioned ] || touch /run/shoal-not-installed' EXIT
    # Lima mounts by sshfs while this script already runs.
    project() {
      findmnt --list --noheadings --output TARGET | while read -r dir; do
        [ ! -e "$dir/deploy/lima/shoal.yaml" ] || echo "$dir"
      done | sed -n 1p
    }
    for _ in {1..60}; do [ -n "$(project)" ] || sleep 2; done
    cd "$(project)/deploy"
    sh install.sh
    dpkg -s busybox-static >/dev/null 2>&1 || { apt-get update -qq && apt-get install -y -qq busybox-static >/dev/null; }
    . ./checks.sh
    demo_image /tmp/demo.tar
    shoal image import /tmp/demo.tar demo:1
    touch /var/lib/shoal/provisioned
probes:
- description: the installation of Shoal to end
  script: |
    #!/bin/bash
    timeout 300 bash -c 'until sudo test -e /var/lib/shoal/provisioned -o -e /run/shoal-not-installed; do sleep 2; done'
message: |
  On the first instance:      limactl shell {{.Name}} sudo shoal init
  On the others:              limactl shell {{.Name}} sudo shoal join --token TOKEN lima-FIRST.internal:2377
  If shoal is not found:      limactl shell {{.Name}} sudo tail /var/log/cloud-init-output.log
  The instance needs --mount-only of the project, with a package for its architecture in target/package.
