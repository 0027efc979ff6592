# Seeds of the simulator for each pull request, in GitHub Actions. Each distinct failure is a test case
# and a line of the summary; its picture and a small schedule are an artifact. Failures listed in
# .github/known-failures.txt do not fail the job.
name: quorate-sim (pull request)
on: pull_request

jobs:
  seeds:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: quorate-sim-${{ hashFiles('Cargo.lock') }}
      - run: cargo build --locked --profile ci -p quorate-sim-tests --bin quorate-sim
      - name: Run
        run: |
          mkdir -p failure .github
          touch .github/known-failures.txt
          # Every pull request has its own seeds, and keeps them when it is pushed again.
          # A cancelled job signals only the step's first process, so the simulator replaces the shell.
          exec target/ci/quorate-sim run --repeat-every 10 --start "${{ github.event.number }}000000" --minutes 10 \
            --jobs "$(nproc)" --keep-going --known .github/known-failures.txt \
            --junit failure/result.xml --json failure/result.json > >(trap '' INT TERM; tee run.txt)
      - name: Tell
        if: always()
        run: |
          { echo '```'; cat run.txt; echo '```'; } >> "$GITHUB_STEP_SUMMARY"
      - name: Shrink and draw
        if: failure()
        run: |
          seed=$(jq 'first(.failures[] | select(.known | not)).seed' failure/result.json)
          target/ci/quorate-sim shrink "$seed" --folder failure > failure/shrink.txt || true
          { echo '```'; sed '/^#\[test\]/,$d' failure/shrink.txt; echo '```'; } >> "$GITHUB_STEP_SUMMARY"
          for schedule in failure/*.schedule; do
            target/ci/quorate-sim show --schedule "$schedule" --write "${schedule%.schedule}.html" || true
          done
      - uses: actions/upload-artifact@v4
        if: failure() || cancelled()
        with:
          name: failure
          path: failure/
