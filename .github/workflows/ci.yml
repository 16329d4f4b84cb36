name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/jobs.yml
    with:
      script: .ci/run
      timeout-minutes: 50
