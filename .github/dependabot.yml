# Updates what users get. The clients and peers of tests and benchmarks are pinned on purpose.
version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /tools]
    schedule:
      interval: weekly
    groups:
      go:
        update-types: [minor, patch]
  - package-ecosystem: npm
    directories: [/web, /clients/typescript]
    schedule:
      interval: monthly
    groups:
      npm:
        update-types: [minor, patch]
  - package-ecosystem: docker
    directory: /deploy
    schedule:
      interval: monthly
    ignore:
      - dependency-name: golang # follows the toolchain in go.mod
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
