# Publishes a tag that passes the tests. All logic is in xtask; see docs/contributing/releasing.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.100-bookworm
    permissions:
      contents: write
    env:
      # The checkout belongs to the runner's user.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The programs contain this glibc, and Debian's archive has the source of its current version only.
      - run: apt-get update && apt-get install --yes libc6-dev
      - run: cargo xtask publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          RMACHINE_SIGNING_KEY_PEM: ${{ secrets.RMACHINE_SIGNING_KEY_PEM }}
          RMACHINE_MAINTAINER: ${{ vars.RMACHINE_MAINTAINER || 'rmachine developers' }}
