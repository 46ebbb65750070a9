# Searches for unknown faults every night, and runs the parts of `make deep` every week.
name: Scheduled

on:
  schedule:
    # The jobs below compare these strings. GitHub delays or drops more runs at the start of an hour.
    - cron: 17 2 * * *
    - cron: 47 3 * * 0
  workflow_dispatch:
    inputs:
      jobs:
        description: The jobs to run
        type: choice
        options: [nightly, weekly, both]
        default: nightly

permissions:
  contents: read

jobs:
  nightly:
    if: github.event.schedule == '17 2 * * *' || inputs.jobs == 'nightly' || inputs.jobs == 'both'
    uses: ./.github/workflows/job.yml
    with:
      name: explore
      # Not through .ci/run, which would fix the seed.
      command: timeout 330m make explore MINUTES=60 2>&1 | tee /tmp/explore.log; scripts/check-skips.sh /tmp/explore.log

  weekly:
    if: github.event.schedule == '47 3 * * 0' || inputs.jobs == 'weekly' || inputs.jobs == 'both'
    strategy:
      fail-fast: false
      matrix:
        target: [interleavings, three-brokers, smoke, fuzz-smoke, canaries, test-hosts]
    uses: ./.github/workflows/job.yml
    with:
      name: ${{ matrix.target }}
      command: ANKUSA_LIMIT_MINUTES=330 .ci/run ${{ matrix.target }}
