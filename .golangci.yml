# `make lint` runs all formatters and linters, including gofumpt, go vet and staticcheck. Each disabled check states its reason.
version: "2"

formatters:
  enable:
    - gofumpt

linters:
  default: none
  enable:
    # Import rules and global state.
    - depguard
    - gochecknoglobals
    - gochecknoinits
    # Errors.
    - errcheck
    - errname
    - errorlint
    - nilerr
    - nilnesserr
    # Contexts and resource leaks.
    - bodyclose
    - containedctx
    - contextcheck
    - fatcontext
    - noctx
    # Doc comments, logs and spelling.
    - godot
    - misspell
    - revive
    - sloglint
    # Dead code and likely bugs.
    - asasalint
    - bidichk
    - copyloopvar
    - durationcheck
    - exhaustive
    - govet
    - ineffassign
    - intrange
    - makezero
    - modernize
    - nolintlint
    - perfsprint
    - predeclared
    - reassign
    - recvcheck
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - wastedassign
    # Tests.
    - thelper
    - usetesting

  settings:
    depguard:
      rules:
        # The test in e2e/internal/arrows checks the imports of product code.
        tests:
          list-mode: lax
          files: ["$test"]
          deny:
            - { pkg: github.com/stretchr/testify, desc: use the standard library and go-cmp }
            - { pkg: go.uber.org/mock, desc: write fakes by hand }

    errcheck:
      exclude-functions:
        - (io.Closer).Close # closing a reader loses no data, and writers are flushed and checked first
        - (net.Conn).Close
        - (net.Listener).Close
        - (*net/http.Response.Body).Close
        - fmt.Fprint # a disconnected terminal or HTTP client cannot receive the error either
        - fmt.Fprintf
        - fmt.Fprintln

    exhaustive:
      default-signifies-exhaustive: true # a default case handles the remaining values explicitly
      ignore-constants: '\.(statuses|kinds|plants)$' # these constants count an enum's values

    govet:
      enable-all: true
      disable:
        - fieldalignment # fields are ordered for readability; hot structs document their manual layout
        - shadow # shadowing err in an inner block is idiomatic

    revive:
      enable-default-rules: false
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: early-return
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported # every exported name has a doc comment that starts with it
          arguments: [sayRepetitiveInsteadOfStutters]
        - name: indent-error-flow
        - name: modifies-parameter
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: unreachable-code
        - name: unused-parameter
        - name: var-naming

    sloglint:
      no-mixed-args: true
      no-global: all
      static-msg: true
      key-naming-case: snake
      forbidden-keys: [time, level, msg, source]

    staticcheck:
      checks:
        - all
        - -ST1000 # covered by revive's package-comments rule
        - -ST1003 # covered by revive's var-naming rule
        - -ST1020 # this and the next two are covered by revive's exported rule
        - -ST1021
        - -ST1022
        - -QF1001 # this and the next two are style choices, left to the author
        - -QF1002
        - -QF1008

    nolintlint:
      require-explanation: true
      require-specific: true

    thelper:
      test: { begin: false } # not every function that takes a *testing.T is a helper
      benchmark: { begin: false }
      tb: { begin: false, name: false } # a testing.TB is also named t
      fuzz: { begin: false }

    unparam:
      check-exported: false # exported signatures have external callers

    usetesting:
      os-temp-dir: true

  exclusions:
    generated: strict # generated code is not edited by hand
    rules:
      - path: _test\.go
        linters:
          - gochecknoglobals # test flags such as -update are globals
          - bodyclose # test cleanup closes response bodies
          - containedctx # test tables contain contexts
          - contextcheck # waits in tests have their own timeouts
          - errcheck # a setup error surfaces in the test's assertions
          - perfsprint # readability matters more than speed in tests
          - noctx # go test times out a test that hangs
          - unparam # constant arguments make calls to test helpers readable
      - path: _test\.go
        linters: [revive]
        text: unused-parameter # a fake must match the signature that it replaces
      - path: (cmd|e2e|internal/chaos)/
        linters:
          - noctx # SIGINT stops both the command and its subprocesses
        text: exec\.Command must not be called
      - linters: [noctx]
        text: net\.Listen # does not block, so there is nothing to cancel
      - linters: [errname]
        text: error type name # some types implement error as a secondary role; the ErrX rule still applies
      - linters: [errcheck]
        source: "^\\s*defer " # a deferred call's error comes too late to handle

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
