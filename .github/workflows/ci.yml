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
      timeout-minutes: 60

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: make demo
      - run: make test

  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: docker compose up --build --wait
      - run: docker compose run --rm operator roost round start
      - run: docker compose run --rm operator roost model list
      - if: failure()
        run: docker compose logs

  ios:
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - name: Build the example app for iOS 15
        run: >-
          xcodebuild build -project ios-bridge/swift/Example/RoostExample.xcodeproj -scheme RoostExample
          -destination generic/platform=iOS CODE_SIGNING_ALLOWED=NO
