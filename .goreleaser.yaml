# Builds the archives of a release. To try it without publishing: goreleaser release --snapshot --clean
version: 2
project_name: vectord
dist: bin/release

before:
  hooks:
    - tools/web
    - tools/model
    - tools/notices # also fails if tools/web found no npm

builds:
  - main: ./cmd/vectord
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    tags: [minilm]
    ldflags: [-s -w]
    mod_timestamp: '{{ .CommitTimestamp }}'
    targets: [linux_amd64_v1, linux_arm64, darwin_arm64]

archives:
  - formats: [tar.gz]
    files:
      - LICENSE
      - README.md
      - CHANGELOG.md
      - src: .cache/THIRD_PARTY_NOTICES
        strip_parent: true

checksum:
  name_template: checksums.txt

changelog:
  disable: true # CHANGELOG.md is written by hand

release:
  draft: true
