# Compares Cargo.lock with RustSec's advisories. The exceptions are in .cargo/deny.toml; see SECURITY.md.
# It is separate from the tests, so that a new advisory does not fail an unrelated change.
name: advisories

on:
  schedule:
    - cron: "23 5 * * *"
  pull_request:
    paths: [Cargo.lock, .cargo/deny.toml, .github/workflows/advisories.yml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked check advisories bans
