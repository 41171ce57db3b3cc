name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml
    with:
      targets: '["test", "test-system", "test-compatibility"]'

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: debian:12
      # The build tries out the image in a user namespace.
      options: --privileged
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version
        run: grep -Fx "VERSION = \"${GITHUB_REF_NAME#v}\"" core/version.py
      - run: make test-release
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: build/release
          if-no-files-found: error

  # A maintainer signs SHA256SUMS and Release, adds the signatures to the draft, and publishes it. After the first
  # release, the maintainer also makes the package with the image public.
  draft:
    needs: [test, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - name: Push the images under one name, and pin it in the manifest
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          echo "$GH_TOKEN" | podman login --username "$GITHUB_ACTOR" --password-stdin ghcr.io
          podman manifest create images
          for file in release/weave-"$version"-*.tar; do podman manifest add images "docker-archive:$file"; done
          podman manifest push --all --digestfile digest images "docker://$image"
          python3 packaging/kubernetes/pin_image.py release "$image@$(cat digest)"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "weavenet ${GITHUB_REF_NAME#v}" release/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
