# `make lint` runs all formatters and linters, including gofumpt, go vet and staticcheck. Each disabled check states its reason.
version: "2"

formatters:
  enable:
    - gofumpt

linters:
  default: none
  enable:
    # Arrows and globals.
    - depguard
    - gochecknoglobals
    - gochecknoinits
    # Errors.
    - errcheck
    - errname
    - errorlint
    - nilerr
    - nilnesserr
    # Contexts, connections, what is left open.
    - bodyclose
    - containedctx
    - contextcheck
    - fatcontext
    - noctx
    # Words: doc comments, logs, spelling.
    - godot
    - misspell
    - revive
    - sloglint
    # Code that does nothing, or not what it seems to do.
    - asasalint
    - bidichk
    - copyloopvar
    - durationcheck
    - exhaustive
    - govet
    - ineffassign
    - intrange
    - makezero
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
        # The arrows of the rooms: cmd -> transport -> cluster -> {bucket, ring}; policy -> bucket. The test in e2e/arrows
        # keeps the same ones, and also looks at who reads the environment.
        bucket:
          list-mode: lax
          files: ["**/bucket/*.go", "!**/bucket/policy/**", "!$test"]
          allow:
            - github.com/noriahq/noria/bucket/internal/steps
            - github.com/noriahq/noria/bucket/keyparts
            - github.com/noriahq/noria/bucket/limit
            - github.com/noriahq/noria/bucket/nearest
          deny:
            - { pkg: github.com/noriahq/noria, desc: bucket stands alone }
            - { pkg: google.golang.org/grpc, desc: bucket knows no wire }
            - { pkg: github.com/hashicorp/memberlist, desc: bucket knows no cluster }
            - { pkg: github.com/goccy/go-yaml, desc: policy alone reads YAML }
            - { pkg: github.com/google/cel-go, desc: policy alone has conditions }
        policy:
          list-mode: lax
          files: ["**/bucket/policy/**", "!$test"]
          allow: [github.com/noriahq/noria/bucket]
          deny:
            - { pkg: github.com/noriahq/noria, desc: policy knows bucket alone }
            - { pkg: google.golang.org/grpc, desc: policy knows no wire }
            - { pkg: github.com/hashicorp/memberlist, desc: policy knows no cluster }
        ring:
          list-mode: lax
          files: ["**/ring/**", "!$test"]
          deny:
            - { pkg: github.com/noriahq/noria, desc: ring stands alone }
            - { pkg: google.golang.org/grpc, desc: ring knows no wire }
            - { pkg: github.com/hashicorp/memberlist, desc: ring knows no cluster }
        cluster:
          list-mode: lax
          files: ["**/cluster/**", "!$test"]
          deny:
            - { pkg: github.com/noriahq/noria/transport, desc: cluster declares what it needs and transport implements it }
            - { pkg: github.com/noriahq/noria/cmd, desc: nothing knows cmd }
            - { pkg: github.com/noriahq/noria/e2e, desc: nothing knows e2e }
            - { pkg: google.golang.org/grpc, desc: gRPC is transport's }
            - { pkg: github.com/prometheus, desc: transport/metrics tells Prometheus }
            - { pkg: go.opentelemetry.io, desc: transport/traces tells OpenTelemetry }
        transport:
          list-mode: lax
          files: ["**/transport/**", "!$test"]
          deny:
            - { pkg: github.com/noriahq/noria/cmd, desc: nothing knows cmd }
            - { pkg: github.com/noriahq/noria/e2e, desc: nothing knows e2e }
            - { pkg: github.com/hashicorp/memberlist, desc: memberlist is cluster's }
        envoy:
          list-mode: lax
          files: ["!**/transport/rls/*.go", "!**/transport/rls/xds/*.go", "!**/transport/rls/xds/xdstest/*.go", "!**/cmd/**", "!$test"]
          deny:
            - { pkg: github.com/envoyproxy, desc: transport/rls alone speaks Envoy's words }
        flags:
          list-mode: lax
          files: ["!**/cmd/**", "!**/e2e/**", "!$test"]
          deny:
            - { pkg: flag, desc: only cmd reads flags }
            - { pkg: github.com/spf13, desc: only cmd reads flags }
        tests:
          list-mode: lax
          files: ["$test"]
          deny:
            - { pkg: github.com/stretchr/testify, desc: the standard library and go-cmp say it }
            - { pkg: go.uber.org/mock, desc: fakes are written by hand }

    errcheck:
      exclude-functions:
        - (io.Closer).Close # closing what was only read loses nothing; writers are flushed and checked before
        - (net.Conn).Close
        - (net.Listener).Close
        - (*net/http.Response.Body).Close
        - fmt.Fprint # to a terminal or an HTTP client: one that is gone reads no error either
        - fmt.Fprintf
        - fmt.Fprintln

    exhaustive:
      default-signifies-exhaustive: true # a default says on purpose what happens to the rest
      ignore-constants: '\.(statuses|kinds|plants)$' # how many there are

    govet:
      enable-all: true
      disable:
        - fieldalignment # order of fields is for readers; hot structs are laid out by hand and say so
        - shadow # err := in an inner block is how Go is written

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
        - -ST1000 # revive's package-comments looks at that
        - -ST1003 # revive's var-naming looks at that
        - -ST1020 # revive's exported looks at doc comments
        - -ST1021
        - -ST1022
        - -QF1001 # how a condition reads best is for its writer to say
        - -QF1002
        - -QF1008

    nolintlint:
      require-explanation: true
      require-specific: true

    thelper:
      test: { begin: false } # what runs beside a test is no helper of it
      benchmark: { begin: false }
      tb: { begin: false, name: false } # t is a test's name wherever it comes from
      fuzz: { begin: false }

    unparam:
      check-exported: false # what others call is not ours alone to narrow

    usetesting:
      os-temp-dir: true

  exclusions:
    generated: strict # nobody edits it
    rules:
      - path: _test\.go
        linters:
          - gochecknoglobals # -update and its like are flags, which are globals
          - bodyclose # the test's cleanup closes them
          - containedctx # tables of cases carry contexts
          - contextcheck # what a test waits for has a bound of its own
          - errcheck # a test looks at what it promises; what it sets up fails there
          - perfsprint # tests are read more often than they are run
          - noctx # a test that hangs is ended by go test
          - unparam # the helpers of tests say with what they are called
      - path: _test\.go
        linters: [revive]
        text: unused-parameter # a fake has the parameters of what it stands for
      - path: (cmd|e2e)/
        linters:
          - noctx # a command is its process: SIGINT ends both
        text: exec\.Command must not be called
      - linters: [noctx]
        text: net\.Listen # takes no time that could be cut short
      - linters: [errname]
        text: error type name # a type that is an error among other things is named for what it is; the rule for ErrX stays
      - linters: [errcheck]
        source: "^\\s*defer " # what a deferred call says comes too late to act on

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
