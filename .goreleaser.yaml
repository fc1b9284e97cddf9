# Builds a release from a tag: see "Making a release" in docs/guide/install.md.
# `make test-packages` checks this file.
version: 2
project_name: forebay

before:
  hooks:
    - go run ./deploy/packages/manuals .bin/manuals {{ .Version }}

builds:
  - main: ./cmd/forebay
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    ldflags: ["-s -w -X github.com/forebay/forebay/system/version.Version=v{{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - formats: [tar.gz]
    wrap_in_directory: true
    files:
      - LICENSE
      - README.md
      - {src: .bin/manuals/completions/*, dst: completions}
      - {src: .bin/manuals/man/*, dst: man}
      - {src: deploy/systemd/*, dst: systemd}

nfpms:
  - formats: [deb, rpm]
    file_name_template: "{{ .ConventionalFileName }}"
    homepage: https://github.com/forebay/forebay
    maintainer: The Forebay authors
    license: Apache-2.0
    section: net
    description: |-
      Distributed caching file system
      Forebay caches data from S3, HDFS, NFS and other stores on local disks, and
      serves it through FUSE, S3, REST, WebHDFS and client libraries.
    recommends: [ca-certificates, fuse3]
    scripts:
      postinstall: deploy/packages/postinstall
      preremove: deploy/packages/preremove
      postremove: deploy/packages/postremove
    contents:
      - {src: ../bin/forebay, dst: /usr/sbin/mount.fuse.forebay, type: symlink}
      - {src: deploy/systemd/forebay.yaml, dst: /etc/forebay/forebay.yaml, type: "config|noreplace"}
      - {src: deploy/systemd/*.service, dst: /usr/lib/systemd/system/}
      - {src: ../forebay-shutdown.service, dst: /usr/lib/systemd/system/multi-user.target.wants/forebay-shutdown.service, type: symlink}
      - {src: deploy/systemd/forebay-generator, dst: /usr/lib/systemd/system-generators/forebay-generator, file_info: {mode: 0755}}
      - {src: deploy/systemd/forebay.tmpfiles, dst: /usr/lib/tmpfiles.d/forebay.conf}
      - {src: deploy/systemd/forebay.sysusers, dst: /usr/lib/sysusers.d/forebay.conf}
      - {src: .bin/manuals/man/*, dst: /usr/share/man/man1/}
      - {src: .bin/manuals/completions/forebay.bash, dst: /usr/share/bash-completion/completions/forebay}
      - {src: .bin/manuals/completions/forebay.fish, dst: /usr/share/fish/vendor_completions.d/forebay.fish}
      - {src: .bin/manuals/completions/_forebay, dst: /usr/share/zsh/vendor-completions/_forebay, packager: deb}
      - {src: .bin/manuals/completions/_forebay, dst: /usr/share/zsh/site-functions/_forebay, packager: rpm}
      - {src: LICENSE, dst: /usr/share/doc/forebay/copyright, packager: deb}
      - {src: LICENSE, dst: /usr/share/licenses/forebay/LICENSE, packager: rpm}

checksum:
  name_template: checksums.txt

changelog:
  disable: true

release:
  header: See the [release notes](https://github.com/forebay/forebay/blob/{{ .Tag }}/docs/releases/{{ .Version }}.md).
  github: {owner: forebay, name: forebay}
  draft: true
