version: "2"

run:
  timeout: 60m # CI runs it at a low priority.
  build-tags: [e2e, integration, vm]

linters:
  default: none
  enable:
    - copyloopvar
    - errcheck
    - forbidigo
    - gocritic
    - govet
    - ineffassign
    - lll
    - nolintlint
    - staticcheck
    - unused
  settings:
    forbidigo:
      forbid:
        - pattern: ^(unix|syscall)\.Mmap$
          msg: a page fault on its own mount can freeze the test process, so use mapFile
    gocritic:
      disable-all: true
      enabled-checks: [initClause]
    lll:
      line-length: 120
      tab-width: 4
    staticcheck:
      checks: [all, -QF*] # QF checks are refactoring suggestions.
  exclusions:
    presets:
      - std-error-handling
    rules:
      - linters: [errcheck]
        path: _test\.go$
      - linters: [forbidigo]
        path-except: ^fuse/[^/]+_test\.go$
      # A struct tag cannot be wrapped.
      - linters: [lll]
        source: '`yaml:".*"`$'

formatters:
  enable:
    - gofmt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
