name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 270
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-node@v5
        with: {node-version: 26}
      - uses: actions/setup-python@v6
        with: {python-version: "3.15"}
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: 25}
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: git config --system --add safe.directory '*'
      - run: .ci/run test-all

  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: git config --system --add safe.directory '*'
      - run: make vulncheck
