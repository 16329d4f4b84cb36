# Runs each job of a script in .ci on its own runner.
name: Jobs

on:
  workflow_call:
    inputs:
      script:
        type: string
        required: true
      timeout-minutes:
        type: number
        required: true

env:
  SCRIPT: ${{ inputs.script }}

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "jobs=$("$SCRIPT" --list | jq -Rnc '[inputs]')" >> "$GITHUB_OUTPUT"

  run:
    name: ${{ matrix.job }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    container:
      image: debian:12
      # Tests create mount and network namespaces, and leave orphans for init to reap.
      options: --privileged --init --shm-size 2g
    steps:
      - run: apt-get update -qq && apt-get install -y -qq ca-certificates git python3
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests run released commits
          persist-credentials: false
      - run: git config --system --add safe.directory '*'
      # HOME is on another mount than the checkout, so uv would copy PyTorch's 5 GB instead of linking them.
      - run: echo "UV_CACHE_DIR=$RUNNER_TEMP/uv" >> "$GITHUB_ENV"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - if: matrix.job == 'arm'
        run: |
          mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
          apt-get install -y -qq binfmt-support qemu-user-static
          update-binfmts --enable qemu-aarch64
      - run: '"$SCRIPT" "$JOB"'
        env:
          JOB: ${{ matrix.job }}
