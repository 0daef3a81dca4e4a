# Not yet run on GitHub: only actionlint has checked this workflow. RELEASING.md lists its variables and secrets.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: write

concurrency: release

jobs:
  publish:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The script fetches oras with micromamba.
      - uses: mamba-org/setup-micromamba@v3
      # The script runs as root, because it installs packages. So root needs the login and the key.
      - name: Log in, and import the signing key
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          sudo docker login --username "${REGISTRY_USER:?}" --password-stdin "${REGISTRY%%/*}" <<<"${REGISTRY_PASSWORD:?}"
          sudo gpg --batch --import <<<"${SIGNING_KEY:?}"
      - name: Publish
        env:
          KEY: ${{ vars.SIGNING_KEY_FINGERPRINT }}
        run: sudo env PATH="$PATH" RUSTUP_HOME="$HOME/.rustup" scripts/publish.sh --key "$KEY" "$REGISTRY"
      - name: Attach the packages to a GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/packages/*
