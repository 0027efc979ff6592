# Runs one test of your application under faults, in GitHub Actions: see docs/chaos.md. Set the
# variable QUORATE_REPOSITORY to Quorate's git URL, and QUORATE_COMMIT to the commit that you use.
name: chaos
on: pull_request

jobs:
  chaos:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        id: cache
        with:
          path: ~/.cargo/bin/quorate
          key: quorate-${{ vars.QUORATE_COMMIT }}
      - if: steps.cache.outputs.cache-hit != 'true'
        run: cargo install --locked --git "$REPOSITORY" --rev "$COMMIT" quorate
        env:
          REPOSITORY: ${{ vars.QUORATE_REPOSITORY }}
          COMMIT: ${{ vars.QUORATE_COMMIT }}
      # The test is compiled once, and not in each run.
      - run: go test -c -o follow.test
      - run: quorate dev --chaos --minutes 10 --junit chaos.xml -- ./follow.test -test.run TestFollow
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: chaos
          path: |
            chaos.xml
            *.chaos
