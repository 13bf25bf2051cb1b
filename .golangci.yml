# go vet and other linters, chosen for finding mistakes rather than for having opinions. What packages may import is not
# here: test/lint holds those rules as a test, because they are about packages and not about files.
version: "2"

run:
  timeout: 30m
  allow-parallel-runners: true
  modules-download-mode: readonly

linters:
  default: none
  enable:
    - errcheck # a forgotten error
    - govet
    - errorlint # == and type assertions on errors that may be wrapped
    - ineffassign # an assignment that nobody reads
    - misspell
    - nolintlint # a nolint that says neither which linter nor why
    - predeclared # a variable that hides a builtin
    - revive # doc comments on what is exported
    - staticcheck
    - unconvert # a conversion to the type that it has
    - unused
    - wastedassign
  settings:
    errcheck:
      exclude-functions:
        # Closing what was read, removing what is in the way, telling the user: nothing could be done about a failure.
        # What was written is flushed or synced before it is closed, and those errors are checked.
        - (*os.File).Close
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (net.Listener).Close
        - (*github.com/vectord/vectord/importer/table.Table).Close
        - (*github.com/vectord/vectord/storage.Snapshot).Close
        - os.Remove
        - os.RemoveAll
        # Flush returns the first error of a bufio.Writer.
        - (*bufio.Writer).Write
        - (*bufio.Writer).WriteByte
        - (*bufio.Writer).WriteString
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    errorlint:
      errorf: true
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: context-as-argument
        - name: error-return
        - name: exported
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: receiver-naming
        - name: var-declaration
    staticcheck:
      # Error texts here are read by people, and some must be spelled as existing clients expect them.
      checks: [all, -ST1000, -ST1003, -ST1005, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001, -QF1003, -QF1008]
  exclusions:
    generated: strict
    rules:
      # Tests close and clean up without asking how it went, compare with the very error that they made, and need no doc
      # comments.
      - path: _test\.go
        linters: [errcheck, errorlint, revive]
      # The gRPC server also serves the fields and methods that Qdrant has deprecated, because older clients use them.
      - path: ^server/grpc/
        linters: [staticcheck]
        text: 'SA1019: .*go-client/qdrant'

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
