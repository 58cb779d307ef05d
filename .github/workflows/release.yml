# A tag becomes a draft release, which a maintainer publishes: see docs/internals/releasing.md.
name: release
on:
  push:
    tags: ["v*"]
permissions: {}
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false # nothing that another run has built goes into a release
      - run: make release
      - name: Save the container images, for `docker load`
        run: |
          deploy/image/build
          cd dist
          images=strake_${GITHUB_REF_NAME#v}_images.tar.gz
          docker save strake | gzip >"$images"
          sha256sum "$images" >"$images.sha256"
        shell: bash # with pipefail
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # The only job that may write runs no code of the repository.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: dist
      - run: |
          sha256sum --check SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Strake ${GITHUB_REF_NAME#v}" \
            --notes-file release-notes.md SHA256SUMS strake_*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
