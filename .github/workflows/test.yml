# Lint, the fast and slow tiers, and the vulnerability scan, in parallel. The release workflow calls this one.
# As in .ci/run, a change runs only the slow tests that cover it. The weekly run and a release run all.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1" # vulnerabilities are also published while nobody commits
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: just ${{ matrix.recipe }}
    strategy:
      fail-fast: false
      matrix:
        recipe: [lint, test, test-slow, vuln]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The scripts install Debian's packages, and the labs need namespaces, mounts and cgroups.
      image: golang:1.27-bookworm
      options: --privileged --cgroupns=host --init
      volumes:
        - /tmp # a volume, because overlayfs cannot have its upper directory on the container's own overlayfs
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Install micromamba
        # The slow tier gets Docker Compose, Traefik and Prometheus from conda-forge. Lint would otherwise compile its linter.
        if: matrix.recipe == 'test-slow' || matrix.recipe == 'lint'
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: |
          if [ "$RECIPE" = test-slow ] && git cat-file -e "$SHOAL_TEST_BASE^{commit}" 2>/dev/null; then set -- --changed; fi
          just "$RECIPE" "$@"
        env:
          RECIPE: ${{ matrix.recipe }}
          SHOAL_TEST_BASE: ${{ github.ref_type != 'tag' && (github.event.pull_request.base.sha || github.event.before) || '' }}
      - name: Report flaky tests
        # They fail only a release.
        run: |
          git diff --exit-code hack/test/flakes.txt && exit
          echo "::warning file=hack/test/flakes.txt::A test has failed and then passed: commit its line, and find the cause"
          [ "$GITHUB_REF_TYPE" != tag ]
      - name: Keep the logs of failed and flaky tests
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ matrix.recipe }}
          path: /tmp/shoal-test-*/*.log
          if-no-files-found: ignore
