# What .ci/run does, on GitHub. All logic is in xtask; see docs/contributing/releasing.md.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The tests need root on Debian 12.
      image: rust:1.100-bookworm
      # Privileges give it namespaces, mounts and the runner's /dev/kvm. The engine's tests need the root of the cgroup
      # hierarchy, and a /tmp that is not on overlayfs.
      options: --privileged --init --cgroupns=host --shm-size=4g --volume /tmp
    env:
      CARGO_INCREMENTAL: "0"
      # The checkout belongs to the runner's user.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo xtask setup-runner
      - run: cargo xtask test
