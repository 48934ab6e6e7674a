# Publishes package, image and chart at a tag. docs/testing.md says what must be set up before.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/checks.yml

  # The checks leave out the tests marked `nightly`.
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Install promtool, which tries the alert rules
        run: sudo apt-get update && sudo apt-get install --yes prometheus
      - run: make full

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    outputs:
      image: ${{ steps.names.outputs.image }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Name the image, in the small letters that registries demand
        id: names
        run: echo "image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" >> "$GITHUB_OUTPUT"
      - name: Build and try the packages, the chart and the image
        env:
          IMAGE: ${{ steps.names.outputs.image }}
        run: |
          make dist TAG="$GITHUB_REF_NAME" IMAGE="$IMAGE"
          docker build --tag "$IMAGE" --file deploy/container/Dockerfile \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
          test "$(docker run --rm "$IMAGE" --version)" = "assent ${GITHUB_REF_NAME#v}"
          docker save --output dist/image.tar "$IMAGE"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  # The two jobs that may publish run no code of the repository.
  image-and-chart:
    needs: [checks, full, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist/
      - name: Push the image, and then the chart that names it
        env:
          IMAGE: ${{ needs.build.outputs.image }}
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          docker load --input dist/image.tar
          docker push "$IMAGE"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm push dist/chart/*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"

  # This comes last, because PyPI never takes a version twice.
  package:
    needs: image-and-chart
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write # PyPI trusts this workflow, so no token is stored
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: dist/python/
