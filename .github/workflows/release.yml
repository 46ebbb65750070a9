# For a tag vVERSION, publishes the tarballs and the Debian packages as a release, and the image as
# ghcr.io/OWNER/REPOSITORY:VERSION, for amd64 and arm64. Nothing is pushed before the tag's commit has passed every job of ci.yml.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  versions:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - name: Check the tag against the versions of the node and the chart
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" deploy/helm/ankusa/Chart.yaml

  tests:
    needs: versions
    uses: ./.github/workflows/ci.yml

  # Both builds use a runner of their own architecture, because profile-guided optimization runs the binary under load.
  package:
    needs: versions
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    # The Dockerfile's image. A binary that links the runner's newer libc would not start on Debian 12.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none, post-cleanup: none}
      - name: Install GCC, which is too old in Debian 12
        run: |
          scripts/install-gcc.sh /opt/gcc
          echo /opt/gcc/bin >>"$GITHUB_PATH"
      - run: ANKUSA_COMMIT=${GITHUB_SHA::8} make package
      - run: tests/deploy/libraries.sh target/pgo/ankusa-release/ankusa
      - name: Run the binary on old processors
        if: matrix.architecture == 'amd64'
        run: |
          apt-get update && apt-get install --yes --no-install-recommends qemu-user jq python3
          tests/hosts/run.sh target/pgo/ankusa-release/ankusa processors
      - uses: actions/upload-artifact@v7
        with: {name: "package-${{ matrix.architecture }}", path: target/package, if-no-files-found: error}

  # Pushes each image without a tag, so that the version cannot be pulled before every build has passed.
  image:
    needs: tests
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - name: Build, push and run the image
        env:
          ARCHITECTURE: ${{ matrix.architecture }}
          GH_TOKEN: ${{ github.token }}
        run: |
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          # The default builder cannot push by digest.
          docker buildx create --driver docker-container --use
          docker buildx build --platform "linux/$ARCHITECTURE" --build-arg "ANKUSA_COMMIT=${GITHUB_SHA::8}" --provenance=false \
            --output "type=image,name=$repository,push-by-digest=true,name-canonical=true,push=true" --metadata-file metadata.json .
          digest=$(jq --exit-status --raw-output '."containerimage.digest"' metadata.json)
          docker run --rm "$repository@$digest" check-config
          mkdir digests
          echo "$digest" >"digests/$ARCHITECTURE"
      - uses: actions/upload-artifact@v7
        with: {name: "digest-${{ matrix.architecture }}", path: digests, if-no-files-found: error}

  publish:
    needs: [tests, package, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {pattern: package-*, merge-multiple: true, path: package}
      - uses: actions/download-artifact@v8
        with: {pattern: digest-*, merge-multiple: true, path: digests}
      - name: Join the images under one tag, and create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          image=$repository:${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "$image" "$repository@$(<digests/amd64)" "$repository@$(<digests/arm64)"
          (cd package && sha256sum -- *.deb *.tar.gz >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" package/* --verify-tag --notes "Image: \`$image\`. CHANGELOG.md lists the changes."
