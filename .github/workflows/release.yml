# Makes the files of a release when its tag is pushed, and attaches them to a draft. A person who has
# run .ci/release on that commit publishes the draft.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  files:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    defaults:
      run:
        # A login shell has the programs of micromamba.
        shell: bash -leo pipefail {0}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: test "v$(cargo pkgid --locked -p quorate | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - run: sudo apt-get update && sudo apt-get install -y podman qemu-user binutils-aarch64-linux-gnu
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: --override-channels --channel conda-forge zig=0.15 kubernetes-helm=4.2 mdbook=0.5.2
      - run: io-tokio/packaging/release/build target/files
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CHANGELOG.md target/files/*
        env:
          GH_TOKEN: ${{ github.token }}
