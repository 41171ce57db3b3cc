name: Test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_call:
    inputs:
      targets:
        description: The make targets to run, as a JSON array
        type: string
        required: true

permissions:
  contents: read

jobs:
  test:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        # The nightly run also tries other versions, the mutants, and fresh seeds in the simulator and on real hosts.
        # It fails if the shipped Python or one of its libraries, such as OpenSSL, has an update.
        target: ${{ fromJSON(inputs.targets || github.event_name == 'schedule' && '["test", "test-system", "test-compatibility", "mutants", "soak", "chaos", "twin", "check-interpreter"]' || '["test", "test-system"]') }}
    container:
      image: debian:12
      # The tests create namespaces, load eBPF programs and run Docker, whose overlay storage needs real filesystems.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /var/cache --volume /lib/modules:/lib/modules:ro
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git kmod make systemd
      # Tests set its sysctls, and the runner's Docker loads it only when a network needs it.
      - run: modprobe br_netfilter
      - uses: actions/checkout@v7
        with:
          # Compatibility tests run the code of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Without it, the tests that need programs from conda-forge are skipped, including every move over SSH.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Fetch the programs of Kubernetes
        if: matrix.target == 'test-system' || matrix.target == 'test-compatibility'
        run: make kubernetes
      - run: make ${{ matrix.target }} ${{ matrix.target == 'chaos' && 'MINUTES=60' || matrix.target == 'twin' && 'MINUTES=30' || '' }}
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: results-${{ matrix.target }}
          path: |
            build/test-results
            build/soak
            build/chaos
            build/twin
          if-no-files-found: ignore
