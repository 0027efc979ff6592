# Seeds of the simulator in GitHub Actions: eight machines, other seeds every night, and of a seed
# that fails its picture and a small schedule of it.
name: quorate-sim
on:
  schedule: [{ cron: "0 3 * * *" }]
  workflow_dispatch:
    inputs:
      minutes: { description: "Minutes for each machine", default: "60" }

jobs:
  seeds:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3, 4, 5, 6, 7]
    env:
      # A night has its own hundred million seeds.
      START: ${{ github.run_number }}00000000
      MINUTES: ${{ inputs.minutes || '60' }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: quorate-sim-${{ hashFiles('Cargo.lock') }}
      - run: cargo build --profile ci -p quorate-sim-tests --bin quorate-sim
      - name: Run
        run: |
          # A cancelled job signals only the step's first process, so the simulator replaces the shell.
          exec target/ci/quorate-sim run --repeat-every 10 --start "$START" --shard ${{ matrix.shard }}/8 \
            --minutes "$MINUTES" --jobs 2 > >(trap '' INT TERM; tee run.txt)
      - name: Tell
        if: always()
        run: |
          { echo "### Machine ${{ matrix.shard }}"; echo '```'; cat run.txt; echo '```'; } \
            >> "$GITHUB_STEP_SUMMARY"
      - name: Shrink and draw
        if: failure()
        run: |
          seed=$(grep -oE '^seed [0-9]+' run.txt | head -1 | cut -d' ' -f2)
          target/ci/quorate-sim shrink "$seed" --folder failure > failure.txt || true
          cat failure.txt >> "$GITHUB_STEP_SUMMARY"
          for schedule in failure/*.schedule; do
            target/ci/quorate-sim show --schedule "$schedule" --write "${schedule%.schedule}.html" || true
          done
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failure-${{ matrix.shard }}
          path: failure/
