# The simulation searches with new seeds. A finding does not fail the job: its summary lists the seeds, and the
# artifact has their plans and logs. CONTRIBUTING.md says what a release does with them.
name: nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    runs-on: ubuntu-24.04
    container:
      image: golang:1.27-bookworm
      options: --privileged --init # each run has namespaces of its own
    timeout-minutes: 180
    defaults:
      run:
        shell: bash
        working-directory: cluster-test
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: |
          mkdir findings
          go run ./cmd/ctrun search --for 2h --report findings | tee findings/search.txt
      - if: always()
        run: |
          sed -n '/^search: /,$s/^/    /p' findings/search.txt >>"$GITHUB_STEP_SUMMARY"
          sed -n 's/^search: [1-9]/::warning::&/p' findings/search.txt
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: findings
          path: cluster-test/findings
