version: "2"
linters:
  default: none
  enable:
    - errcheck
    - govet
    - ineffassign
    - staticcheck
    - unused
    - bodyclose
    - errorlint
    - misspell
    - nolintlint
    - unconvert
    - unparam
    - usestdlibvars
  settings:
    errcheck:
      exclude-functions:
        - (io.Closer).Close
        - (*os.File).Close # of files that were only read; others are checked by name
        - (github.com/strakefs/strake/internal/vfs.Dir).Close
        - crypto/rand.Read # never fails (Go 1.24)
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck, unparam, bodyclose]
      - text: 'SA1019: github.com/klauspost/compress/s2\.' # S2 is part of the stored formats
        linters: [staticcheck]
      - path: ^test/acceptance/ # it kills what it runs: errors on the way down say nothing
        linters: [errcheck]
issues: # hide none
  max-issues-per-linter: 0
  max-same-issues: 0
formatters:
  enable: [gofmt]
