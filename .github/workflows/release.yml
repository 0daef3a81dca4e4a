# Not yet run on GitHub: only actionlint has checked this workflow. RELEASING.md lists its variables and secrets.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency: release

jobs:
  test:
    uses: ./.github/workflows/test.yml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    permissions:
      contents: write
      packages: write
    steps:
      # This job holds the signing key, so its actions are pinned by commit: a tag can be moved.
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # With micromamba, the script fetches the version of oras that scripts/lib/common.sh names.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.0.5-0
      - name: Install the Rust of test.yml
        run: |
          version=$(sed -n 's/.*image: rust:\([0-9.]*\).*/\1/p' .github/workflows/test.yml)
          rustup run --install "${version:?}" rustc --version
          echo "RUSTUP_TOOLCHAIN=$version" >>"$GITHUB_ENV"
      # The script runs as root, because it installs packages. So root needs the login and the key.
      - name: Log in
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
          GH_TOKEN: ${{ github.token }}
        run: |
          REGISTRY=${REGISTRY:-ghcr.io/${GITHUB_REPOSITORY_OWNER,,}}
          # GitHub's token must go to no other registry.
          if [[ $REGISTRY == ghcr.io/* ]]; then
            REGISTRY_USER=${REGISTRY_USER:-$GITHUB_ACTOR}
            REGISTRY_PASSWORD=${REGISTRY_PASSWORD:-$GH_TOKEN}
          fi
          sudo docker login --username "${REGISTRY_USER:?}" --password-stdin "${REGISTRY%%/*}" <<<"${REGISTRY_PASSWORD:?}"
          echo "REGISTRY=$REGISTRY" >>"$GITHUB_ENV"
      - name: Import the signing key
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          KEY: ${{ vars.SIGNING_KEY_FINGERPRINT }}
        run: |
          sudo gpg --batch --import <<<"${SIGNING_KEY:?}"
          KEY=${KEY:-$(sudo gpg --list-secret-keys --with-colons | awk -F : 'last == "sec" { print $10 } { last = $1 }')}
          if [[ -z $KEY || $KEY == *$'\n'* ]]; then
            echo 'SIGNING_KEY must hold a secret key. If it holds several, set SIGNING_KEY_FINGERPRINT.' >&2
            exit 1
          fi
          echo "KEY=$KEY" >>"$GITHUB_ENV"
      - name: Publish
        run: |
          sudo env PATH="$PATH" RUSTUP_HOME="$HOME/.rustup" RUSTUP_TOOLCHAIN="$RUSTUP_TOOLCHAIN" \
            scripts/publish.sh --key "$KEY" "$REGISTRY"
      - name: Attach the packages to a GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/packages/*
