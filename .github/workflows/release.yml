# For a tag such as v0.2.0, runs the release check, builds the packages, signs their checksums, and attaches them to a
# GitHub release.
#
# Publishing to a registry is off until the repository's owner sets its variable. Check first that the names are yours there.
#
#   variable                       secrets                              publishes
#   IMAGE, such as                 REGISTRY_USER, REGISTRY_PASSWORD     the image, and the chart as
#   registry.example.com/acme/authmesh                                  registry.example.com/acme/charts/authmesh
#   ARTIFACT_HUB_ID (optional)                                          proof for Artifact Hub of who owns that chart
#   PUBLISH_CRATES=true            CARGO_REGISTRY_TOKEN                 the crates
#   PUBLISH_NPM=true               NPM_TOKEN                            the package for Node.js
#   PUBLISH_PYPI=true              PYPI_TOKEN                           the package for Python
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  check:
    uses: ./.github/workflows/release-check.yml

  # Builds once on each architecture, so no cross compiler is needed.
  program:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - run: cargo xtask dist --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: program-${{ matrix.runner }}
          path: target/*-unknown-linux-gnu/dist/authmesh
          if-no-files-found: error

  release:
    needs: [check, program]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      # Signatures name this workflow instead of a key.
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: program-*
          path: ${{ runner.temp }}/programs
      - uses: sigstore/cosign-installer@v3
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - name: Make the packages
        env:
          IMAGE: ${{ vars.IMAGE }}
        run: cargo xtask dist --tag "$GITHUB_REF_NAME" --program "$RUNNER_TEMP/programs" ${IMAGE:+--image "$IMAGE"}
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          cosign sign-blob --yes --bundle target/packages/SHA256SUMS.sigstore.json target/packages/SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/packages/*

  image:
    needs: release
    if: vars.IMAGE != ''
    runs-on: ubuntu-24.04
    permissions:
      id-token: write
    env:
      IMAGE: ${{ vars.IMAGE }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - uses: sigstore/cosign-installer@v3
      - uses: oras-project/setup-oras@v1
      - name: Log in
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          helm registry login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
      - name: Publish the image
        run: |
          version="${GITHUB_REF_NAME#v}"
          skopeo copy --all --preserve-digests --digestfile digest --authfile ~/.docker/config.json \
            "oci-archive:authmesh-$version-image.tar" "docker://$IMAGE:$version"
          cosign sign --yes --recursive "$IMAGE@$(cat digest)"
      - name: Publish the chart
        # Naming the shell turns on pipefail.
        shell: bash
        env:
          ARTIFACT_HUB_ID: ${{ vars.ARTIFACT_HUB_ID }}
        run: |
          charts="${IMAGE%/*}/charts"
          helm push "authmesh-${GITHUB_REF_NAME#v}-chart.tgz" "oci://$charts" 2>&1 | tee pushed
          cosign sign --yes "$charts/authmesh@$(sed -n 's/^Digest: //p' pushed)"
          if [ -n "$ARTIFACT_HUB_ID" ]; then
            echo "repositoryID: $ARTIFACT_HUB_ID" > artifacthub-repo.yml
            oras push "$charts/authmesh:artifacthub.io" \
              --config /dev/null:application/vnd.cncf.artifacthub.config.v1+yaml \
              artifacthub-repo.yml:application/vnd.cncf.artifacthub.repository-metadata.layer.v1.yaml
          fi

  crates:
    needs: release
    if: vars.PUBLISH_CRATES == 'true'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: .github/publish-crates.sh
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}

  npm:
    needs: release
    if: vars.PUBLISH_NPM == 'true'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          registry="$(npm config get registry)"
          npm config set "${registry#https:}:_authToken" "$NPM_TOKEN"
          npm publish ./authmesh-*-node.tgz

  pypi:
    needs: release
    if: vars.PUBLISH_PYPI == 'true'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - env:
          TWINE_USERNAME: __token__
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
        run: pipx run twine upload authmesh-*.whl
