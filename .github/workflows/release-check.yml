name: Release check

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release-check:
    uses: ./.github/workflows/jobs.yml
    with:
      script: .ci/release-check
      timeout-minutes: 300
