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

  # The other Linux jobs run as root in a privileged container, where AppArmor restricts nothing.
  ubuntu-user:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - name: Install the devices' packages, and enable bubblewrap as Roost's message says
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq apparmor-profiles bubblewrap mosquitto mosquitto-clients
          sudo cp /usr/share/apparmor/extra-profiles/bwrap-userns-restrict /etc/apparmor.d/
          sudo apparmor_parser -r /etc/apparmor.d/bwrap-userns-restrict
      - run: make torch
      - run: .venv/bin/pytest -n0 --no-skips tests/system/docs/test_pytorch_tutorial.py

  arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - run: make demo

  windows:
    runs-on: windows-2025
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: pip install .
      - uses: Vampire/setup-wsl@v6
        with:
          distribution: Ubuntu-24.04
          wsl-version: 2
          additional-packages: make mosquitto python3-venv
      - name: Install the server in WSL, and lend the PC a simulated device's data
        shell: wsl-bash {0}
        run: |
          cp -r . /opt/roost
          make -C /opt/roost demo
          mkdir pc
          cp -r /opt/roost/.roost/proplets/proplet-1/data pc
      - name: Train one round on Windows
        shell: bash
        run: |
          server() { wsl --exec sh -c "cd /opt/roost && .venv/bin/roost $*"; }
          server up --port 1884 &
          until server proplet list | grep online; do sleep 2; done
          roost work --dir pc --node pc --broker mqtt://127.0.0.1:1884 --on-battery &
          until server proplet list | grep 'pc .*online'; do sleep 2; done
          server round start --on pc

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
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - name: Build the example app for iOS 15
        run: >-
          xcodebuild build -project ios-bridge/swift/Example/RoostExample.xcodeproj -scheme RoostExample
          -destination generic/platform=iOS CODE_SIGNING_ALLOWED=NO
      - name: Run it in the simulator
        run: |
          xcodebuild build -project ios-bridge/swift/Example/RoostExample.xcodeproj -scheme RoostExample \
            -destination 'generic/platform=iOS Simulator' -derivedDataPath build/ios
          phone=$(xcrun simctl create roost 'iPhone 16')
          xcrun simctl bootstatus "$phone" -b
          xcrun simctl install "$phone" build/ios/Build/Products/Debug-iphonesimulator/RoostExample.app
          process=$(xcrun simctl launch "$phone" org.example.roost)
          sleep 20
          kill -0 "${process##* }"
          test -d "$(xcrun simctl get_app_container "$phone" org.example.roost data)/Library/Application Support/phone"
