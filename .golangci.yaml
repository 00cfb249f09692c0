# Linters are chosen one by one; a linter that is off stays off until it has
# found something worth its noise.
version: "2"
linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - exhaustive
    - fatcontext
    - forbidigo
    - godot
    - gomoddirectives
    - govet
    - ineffassign
    - makezero
    - misspell
    - modernize
    - nilerr
    - noctx
    - nolintlint
    - paralleltest
    - revive
    - rowserrcheck
    - sqlclosecheck
    - staticcheck
    - thelper
    - unconvert
    - unparam
    - unused
    - usetesting
  settings:
    errcheck:
      check-type-assertions: true
    exhaustive:
      default-signifies-exhaustive: true
    forbidigo:
      forbid:
        - pattern: ^time\.Sleep$
          msg: poll with a deadline, or use testing/synctest
        - pattern: ^fmt\.Print
          msg: write to an io.Writer
    govet:
      enable-all: true
      disable:
        - fieldalignment # order of fields is for the reader
        - shadow # err in an inner scope is idiomatic
    nolintlint:
      require-explanation: true
      require-specific: true
    paralleltest:
      ignore-missing: true # a test that moves a process or the environment stays serial
    revive:
      rules:
        - name: context-as-argument
        - name: error-naming
        - name: error-strings
        - name: exported
          arguments: [checkPrivateReceivers, disableStutteringCheck]
        - name: package-comments
        - name: receiver-naming
        - name: unexported-return
    staticcheck:
      checks: [all, -ST1000]
    depguard: # the layers are in test/conventions
      rules:
        everywhere:
          files: [$all]
          deny:
            - pkg: github.com/stretchr/testify
              desc: no assertion library; say got and want
            - pkg: github.com/pkg/errors
              desc: use errors and fmt
            - pkg: math/rand$
              desc: use math/rand/v2
  exclusions:
    rules:
      - path: _test\.go
        linters: [godot]
      - path-except: _test\.go # only tests must not sleep
        linters: [forbidigo]
        text: time\.Sleep
      - path: ^(bench|test|examples/gocron|contrib/\w+)/go\.mod # it is built with the module that it lies in
        linters: [gomoddirectives]
formatters:
  enable: [gofumpt, goimports]
  settings:
    gofumpt:
      extra-rules: false
    goimports:
      local-prefixes: [github.com/fenced-go/fenced]
