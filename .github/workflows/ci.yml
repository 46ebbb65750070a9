# Runs the gate on both architectures, and the suites outside the gate in parallel. release.yml calls it for a tag.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

# A new commit of a pull request cancels its earlier run. Every push to main is tested.
concurrency:
  group: ${{ github.workflow }}-${{ github.head_ref && github.ref || github.sha }}
  cancel-in-progress: true

jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    uses: ./.github/workflows/job.yml
    with:
      name: gate-${{ matrix.architecture }}
      runner: ${{ matrix.runner }}
      command: .ci/run

  suite:
    strategy:
      fail-fast: false
      matrix:
        target: [test-all, test-clients, test-drills, drills]
    uses: ./.github/workflows/job.yml
    with:
      name: ${{ matrix.target }}
      # Each job starts from empty caches, and most of them build with optimization.
      command: ANKUSA_LIMIT_MINUTES=150 .ci/run ${{ matrix.target }}
