# Not yet run on GitHub.
version: 2
updates:
  - package-ecosystem: cargo
    # The workspace in tests/ depends on the program, so a group updates both lock files in one pull request.
    directories: [/, /tests]
    schedule:
      interval: monthly
    # Most of the cryptography is in indirect dependencies.
    allow:
      - dependency-type: all
    ignore:
      # We pass its key types to boringtun, so both must use the same major version.
      - dependency-name: x25519-dalek
        update-types: ["version-update:semver-major"]
      # The simulation advances boringtun's clock through it.
      - dependency-name: mock_instant
    groups:
      # The tunnel relies on details of boringtun, so its updates need a review of their own.
      boringtun:
        patterns: [boringtun]
      crates:
        patterns: ["*"]
        exclude-patterns: [boringtun]
        # A breaking version gets a pull request of its own. For Cargo, 0.1 to 0.2 counts as major.
        update-types: [minor, patch]
    commit-message:
      prefix: cargo

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
    commit-message:
      prefix: workflows
