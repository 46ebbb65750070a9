# For a tag vVERSION, publishes the tarball and the Debian package as a release, and the image as ghcr.io/OWNER/REPOSITORY:VERSION.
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
  package:
    runs-on: ubuntu-24.04
    # The Dockerfile's image. A binary that links the runner's newer libc would not start on Debian 12.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - name: Check the tag against the versions of the node and the chart
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" deploy/helm/ankusa/Chart.yaml
      - run: ANKUSA_COMMIT=${GITHUB_SHA::8} make package
      - name: Run the binary on old processors
        run: |
          apt-get update && apt-get install --yes --no-install-recommends qemu-user jq python3
          tests/hosts/run.sh target/pgo/ankusa-release/ankusa processors
      - uses: actions/upload-artifact@v4
        with: {name: package, path: target/package, if-no-files-found: error}

  publish:
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v5
        with: {name: package, path: package}
      - name: Build the image
        run: |
          docker build --build-arg "ANKUSA_COMMIT=${GITHUB_SHA::8}" --tag ankusa .
          docker run --rm ankusa check-config
      - name: Push the image and create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker tag ankusa "$image"
          docker push "$image"
          (cd package && sha256sum -- *.deb *.tar.gz >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" package/* --verify-tag --notes "Image: \`$image\`. CHANGELOG.md lists the changes."
