# Makes and tries the packages on four platforms, and publishes them if a tag started it and all checks pass.
# docs/internals/releasing.md says what has to be set up first.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  # A path that begins with ./ takes the workflow from this same commit, and checks that commit.
  run:
    uses: ./.github/workflows/run.yml

  nightly:
    uses: ./.github/workflows/nightly.yml

  build:
    strategy:
      matrix:
        include:
          # The first also makes the parts that are the same everywhere.
          - { runner: ubuntu-24.04, parts: "" }
          - { runner: ubuntu-24.04-arm, parts: tarball deb wheels image sbom }
          - { runner: macos-15-intel, parts: tarball wheels sbom }
          - { runner: macos-15, parts: tarball wheels sbom }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Read the workspace
        run: |
          python - >>"$GITHUB_ENV" <<'END'
          import tomllib
          package = tomllib.load(open("Cargo.toml", "rb"))["workspace"]["package"]
          print(f"VERSION={package['version']}\nRUSTUP_TOOLCHAIN={package['rust-version']}")
          END
      - name: Compare the tag with the version
        if: github.event_name == 'push'
        run: |
          [[ $GITHUB_REF_NAME == "v$VERSION" ]] || { echo "::error::Cargo.toml has $VERSION: tag v$VERSION"; exit 1; }
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends lintian
      - run: bash .ci/release ${{ matrix.parts }}
        env:
          WEIR_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.sha }}
      - run: bash .ci/release check ${{ matrix.parts }}
      - uses: actions/upload-artifact@v4
        with:
          name: built-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  collect:
    needs: build
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: built-*
          path: built
      - name: Merge the folders and their checksums
        run: |
          mkdir dist
          sort --key=2 built/*/SHA256SUMS >dist/SHA256SUMS
          rm built/*/SHA256SUMS
          mv built/*/* dist
          cd dist && sha256sum --check --strict SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  # Each registry has a job, so that one that failed can be run again alone.
  pypi:
    if: github.event_name == 'push'
    needs: [collect, run, nightly]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with: { name: dist, path: dist }
      - run: mkdir python && mv dist/*.whl dist/weir_client-*.tar.gz python
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: python
          skip-existing: true

  npm:
    if: github.event_name == 'push'
    needs: [collect, run, nightly]
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/download-artifact@v5
        with: { name: dist, path: dist }
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          registry-url: https://registry.npmjs.org
      - run: npm publish ./dist/weir-client-*.tgz --tag ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}

  image-and-chart:
    if: github.event_name == 'push'
    needs: [collect, run, nightly]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v5
        with: { name: dist, path: dist }
      - name: Log in
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push one image for both architectures, and the chart
        run: |
          version=${GITHUB_REF_NAME#v} registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}
          image=$registry/weir:$version
          for machine in x86_64 aarch64; do
              skopeo copy "oci-archive:dist/weir-$version-linux-$machine-image.tar" "docker://$image-$machine"
          done
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
          helm push dist/weir-chart-*.tgz "oci://$registry/charts"

  # Last, since this is what announces the release.
  github:
    needs: [pypi, npm, image-and-chart]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with: { name: dist, path: dist }
      - run: |
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease=${{ contains(github.ref_name, '-') }} \
              --notes "See [the changelog](https://github.com/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
