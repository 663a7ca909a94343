# Publishes a release when its tag is pushed. scripts/release has tested the commit before it made the tag, so this workflow only
# builds the files, tests them briefly, and uploads them. CONTRIBUTING.md lists the settings that it needs.
# The uploads have never been run.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    name: Build the files
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The container uses the runner's Docker engine, and therefore also the runner's client.
    container:
      image: debian:12
      options: --init
      volumes:
        - /usr/bin/docker:/usr/bin/docker:ro
        - /usr/libexec/docker:/usr/libexec/docker:ro
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git libatomic1
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/checkout@v7
        with:
          ref: ${{ github.ref }} # Without this, the tag would lose its message.
          fetch-depth: 0
          persist-credentials: false
      - name: Run scripts/release
        run: |
          git config --global --add safe.directory '*'
          scripts/release --files "$GITHUB_REF_NAME"
          mv build-release/*/build/release files
      - uses: actions/upload-artifact@v7
        with:
          name: files
          path: files
          if-no-files-found: error

  # Each destination has its own job, so that a failed upload can be repeated alone. The others wait for this one, because it
  # publishes the sources that the licenses require.
  files:
    name: Publish the files
    needs: build
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: files
      - name: Create the release
        run: |
          sha256sum --check SHA256SUMS
          tar -xOf trilith-*.tar.xz --wildcards '*/CHANGELOG.md' | awk '/^## / { count++; next } count == 1' >"$RUNNER_TEMP/notes"
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Trilith ${GITHUB_REF_NAME#v}" --notes-file "$RUNNER_TEMP/notes" ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  image:
    name: Publish the image
    needs: files
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: files
      - name: Push both architectures under one name
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login --username "${REGISTRY_USER:?}" --password-stdin "${IMAGE%%/*}" <<<"${REGISTRY_TOKEN:?}"
          for architecture in amd64 arm64; do
              docker load --input "trilith-$version-image-$architecture.tar.gz"
              docker tag "trilith:$version-$architecture" "$IMAGE:$version-$architecture"
              docker push "$IMAGE:$version-$architecture"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" --tag "$IMAGE:latest" "$IMAGE:$version"-{amd64,arm64}
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}

  python:
    name: Publish the library for Python
    needs: files
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write # PyPI trusts this workflow, so there is no secret.
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: files
      - run: mkdir dist && mv ./*.whl dist
      - uses: pypa/gh-action-pypi-publish@v1.14.3

  javascript:
    name: Publish the library for JavaScript
    needs: files
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write # npm trusts this workflow, so there is no secret.
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: files
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          package-manager-cache: false
      # npm attests where the package was built, and refuses a package that does not name that repository.
      - name: Run npm publish
        run: |
          tar -xzf trilith-"${GITHUB_REF_NAME#v}".tgz
          cd package
          npm pkg set repository.type=git repository.url="git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm publish --ignore-scripts
