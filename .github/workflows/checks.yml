name: checks
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  schedule:
    # New advisories need no commit.
    - cron: "17 5 * * 1"
permissions:
  contents: read
jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests create namespaces, mounts and cgroups. Their overlays cannot lie on the container's own.
    container:
      image: debian:12
      options: --privileged --init --cgroupns=host
      volumes: [/tmp, "/lib/modules:/lib/modules:ro"]
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates git
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: . deploy/deps.sh && deps build && cargo install --locked cargo-nextest
        shell: bash
      - run: .ci/run
  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: deploy/audit.sh --advisories
