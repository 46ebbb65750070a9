# Runs one command of ci.yml or scheduled.yml as root on Debian 12, and keeps its logs if it fails.
name: Job

on:
  workflow_call:
    inputs:
      name:
        description: The name of the job, which must be unique in a run because it also names the logs
        type: string
        required: true
      command:
        type: string
        required: true
      runner:
        type: string
        default: ubuntu-24.04

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  run:
    name: ${{ inputs.name }}
    runs-on: ${{ inputs.runner }}
    # A hosted job ends after 360 minutes. The lower limit of .ci/run leaves time to upload the logs.
    timeout-minutes: 350
    container:
      image: rust:1.100-bookworm
      # Tests wait for orphaned processes to disappear, which needs an init. Some drills mount a file system, and
      # some build their crash images in memory.
      options: --init --privileged --shm-size=4g
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/local/.ghcup:/unused/haskell
        - /usr/share/dotnet:/unused/dotnet
        - /usr/share/swift:/unused/swift
    env:
      CARGO_TARGET_DIR: /ci-target
      CARGO_INCREMENTAL: 0
      RUST_BACKTRACE: 1
    steps:
      # A runner guarantees only 14 GB.
      - name: Delete the runner's unused SDKs, to free disk space
        run: |
          find /unused -mindepth 2 -delete
          df --human-readable /

      # `test-hosts` builds the last release from the history.
      - uses: actions/checkout@v7
        with: {persist-credentials: false, fetch-depth: 0}
      - name: Let root use the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"

      # The scripts install RocksDB, GCC, Helm, actionlint and Kubernetes from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none, post-cleanup: none}
      - name: Install GCC and Python, which are too old in Debian 12
        run: |
          scripts/install-gcc.sh /opt/gcc
          echo /opt/gcc/bin >>"$GITHUB_PATH"
          # The builds of actions/setup-python need a newer glibc.
          micromamba create --quiet --yes --prefix /opt/python --override-channels --channel conda-forge "python=$(<.python-version)"
          ln --symbolic /opt/python/bin/python3 /usr/local/bin
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: actions/setup-go@v7
        with: {go-version-file: examples/workers/go/go.mod, cache: false}
      - uses: actions/setup-java@v6
        with: {distribution: temurin, java-version: 25}
      - name: Install Google's Pub/Sub emulator, which Debian lacks
        if: inputs.name == 'test-all'
        run: |
          key=/usr/share/keyrings/google-cloud.asc
          curl --fail --silent --show-error --location --retry 5 --output "$key" https://packages.cloud.google.com/apt/doc/apt-key.gpg
          echo "deb [signed-by=$key] https://packages.cloud.google.com/apt cloud-sdk main" >/etc/apt/sources.list.d/google-cloud.list
          apt-get update
          apt-get install --yes --no-install-recommends google-cloud-cli-pubsub-emulator

      - name: ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -euo pipefail -c "$COMMAND"

      # An artifact cannot contain a socket, or a file with a colon in its name. A part of `test-hosts` that fails keeps its
      # temporary directory, whose disk images are too large.
      - name: Pack the logs and the evidence
        if: failure()
        run: |
          df --human-readable /
          tar --create --gzip --sparse --ignore-failed-read --exclude '*.qcow2' --exclude '*.img' --file /tmp/logs.tar.gz \
            fuzz/artifacts /tmp/tmp.* --directory "$CARGO_TARGET_DIR" test-logs || [ $? = 1 ]
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ inputs.name }}-${{ github.run_attempt }}
          path: /tmp/logs.tar.gz
          compression-level: 0
          retention-days: 30
