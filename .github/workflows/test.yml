# Each commit gets the tests of .ci/run. The long stages run once a week, and on request.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container:
      image: rust:1.100-bookworm
      # Tests of full disks and partitions create their own mounts and networks.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: scripts/test.sh --yes --keep-going long
