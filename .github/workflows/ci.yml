# Tests every change, runs `make test-all` every night, and publishes a tag vVERSION that passes `make release-check` and
# the job `bases`. The images go to the forge's own registry, with the job's token. For another one, set the repository
# variables REGISTRY (HOST/PATH) and REGISTRY_USER, and the secret REGISTRY_PASSWORD.
#
# Started by hand, it runs `make test-all`. With the input `release`, it rehearses a release instead, and publishes nothing.
name: ci

on:
  push:
    branches: [main]
    tags: ["v[0-9]*"]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      release:
        description: Rehearse a release, and publish nothing
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {runner: ubuntu-24.04, target: test}
          - {runner: ubuntu-24.04, target: lint}
          - {runner: ubuntu-24.04, target: test-slow}
          - {runner: ubuntu-24.04, target: workflows}
          - {runner: ubuntu-24.04-arm, target: unit}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      # As root: the container tests signal processes of containers, and build root file systems.
      - run: sudo env "PATH=$PATH" CI=true make "$TARGET"
        env:
          TARGET: ${{ matrix.target }}

  # A job may take six hours, so each part of `make test-all` gets its own.
  parts:
    if: github.event_name == 'schedule' || (github.event_name == 'workflow_dispatch' && !inputs.release)
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      - id: list
        shell: bash
        run: go run ./tools/testrun parts | jq -Rnr '"parts=\([inputs])"' >>"$GITHUB_OUTPUT"

  test-all:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      - run: sudo env "PATH=$PATH" CI=true make test-all SUITE="$SUITE" SEED="$GITHUB_RUN_ID"
        timeout-minutes: 340 # leaves time to save the results
        env:
          SUITE: ${{ matrix.part }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: test-all-${{ matrix.part }}-${{ github.run_attempt }}
          include-hidden-files: true
          path: |
            .cache/results
            .cache/logs

  release-check:
    if: github.ref_type == 'tag' || inputs.release
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      # A further attempt runs only what has not passed. Artifacts would not do for that: re-running all jobs deletes them.
      - uses: actions/cache/restore@v6
        with:
          path: .cache/results
          key: results-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: results-${{ github.sha }}-
      - run: sudo env "PATH=$PATH" CI=true make release-check SEED="$GITHUB_RUN_ID"
        timeout-minutes: 340 # leaves time to save the results
      - uses: actions/cache/save@v6
        if: always()
        with:
          path: .cache/results
          key: results-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: release-check-${{ github.run_attempt }}
          include-hidden-files: true
          path: |
            .cache/results
            .cache/logs

  # Every version and architecture that images/release publishes, and other images that people swap pgquorum into.
  bases:
    if: github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        base:
          - postgres:14
          - postgres:15
          - postgres:16
          - postgres:17
          - postgres:18
          - postgres:16-alpine
          - postgres:18-alpine
          - pgvector/pgvector:pg14
          - paradedb/paradedb:0.27.1-pg18
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      TESTED: ${{ matrix.base }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      - run: docker pull "$TESTED" && docker pull postgres:18 # without them, the tests could fall back to stand-ins
      - name: Swap in, kill, restore and upgrade
        run: sudo env "PATH=$PATH" CI=true make e2e RUN=TestBases BASES="$TESTED"
      - name: Compare with the plain server
        if: ${{ startsWith(matrix.base, 'postgres:') }}
        run: sudo env "PATH=$PATH" CI=true make e2e RUN=TestSameAsPlain BASES="$TESTED" SEED=1
      - name: Run the Dockerfile's image
        if: ${{ startsWith(matrix.base, 'postgres:') && !contains(matrix.base, '-') }}
        run: sudo env "PATH=$PATH" CI=true make e2e RUN=TestOtherMajors MAJORS="${TESTED#postgres:}"

  release:
    if: github.ref_type == 'tag' || inputs.release
    needs: [release-check, bases]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    concurrency: release
    permissions:
      contents: write # the release's page
      id-token: write # the identity that cosign signs with
      packages: write # the forge's registry
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # all tags: the short image tags follow the newest
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      - uses: actions/cache/restore@v6 # the results that `make release` asks for
        with:
          path: .cache/results
          key: results-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: results-${{ github.sha }}-
          fail-on-cache-miss: true
      - name: Log in
        run: |
          registry="$OTHER_REGISTRY"
          if [ -z "$registry" ]; then
            registry="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" REGISTRY_USER="$GITHUB_ACTOR" REGISTRY_PASSWORD="$JOB_TOKEN"
          fi
          docker login "${registry%%/*}" --username "${REGISTRY_USER:?set this repository variable}" \
            --password-stdin <<<"${REGISTRY_PASSWORD:?set this repository secret}"
          echo "REGISTRY=$registry" >>"$GITHUB_ENV"
        env:
          JOB_TOKEN: ${{ github.token }}
          OTHER_REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make release SIGN=keyless SOURCE="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
        env:
          REHEARSE: ${{ inputs.release && 'yes' || 'no' }}
      - name: Publish the files
        if: ${{ !inputs.release }}
        run: |
          candidate=false
          if [[ "$GITHUB_REF_NAME" == *-* ]]; then candidate=true; fi
          gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1 ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$candidate" \
              --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
          gh release upload "$GITHUB_REF_NAME" --clobber bin/release/*
        env:
          GH_TOKEN: ${{ github.token }}
