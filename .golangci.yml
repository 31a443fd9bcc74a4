# Each rule carries out something that docs/internals/architecture.md or CONTRIBUTING.md asks for.
version: "2"
# Not on, for now:
#   containedctx, contextcheck  a listener or a server that outlives its caller keeps a context of its own
#   errname          Exit is how a process ended; the word Error would say something else
#   forbidigo        repo_test.go keeps the clock, the environment and os/exec where they belong
#   gochecknoglobals tables of rules and errors are package variables here
#   gofumpt          gofmt and goimports are the format
#   gosec            its findings here are modes and slices of checked length
#   modernize        says how, not whether: to be applied at once when everything is quiet
#   perfsprint       fmt reads better where nothing is fast
#   revive           the form of comments is the reader's
#   thelper, usetesting  a socket's path must be short, so tests make directories of their own
#   unparam          several implementations share one signature
linters:
  default: none
  enable: [bodyclose, copyloopvar, durationcheck, errcheck, errorlint, exhaustive, gocognit, govet, importas,
    ineffassign, misspell, nilerr, noctx, nolintlint, sloglint, staticcheck, unconvert, unused, wastedassign]
  settings:
    errcheck:
      # Errors of printing to a terminal or a buffer, and of closing what was only read, have nobody to go to.
      exclude-functions: [fmt.Fprint, fmt.Fprintf, fmt.Fprintln, (io.Closer).Close, (*os.File).Close, (net.Conn).Close, (net.Listener).Close]
    exhaustive:
      check: [switch]
      default-signifies-exhaustive: true # whoever writes `default` has thought of the rest
      ignore-types: '^(syscall|go\.etcd\.io)' # not our lists
    gocognit: {min-complexity: 25}
    importas:
      no-unaliased: true
      alias: [{pkg: go.etcd.io/raft/v3, alias: etcdraft}]
    sloglint: {no-mixed-args: true, static-msg: true, msg-style: lowercased, key-naming-case: snake,
      forbidden-keys: [error, time, level, msg, source]}
  exclusions:
    paths: ['^tmp'] # somebody's scratch directory: repo_test.go does not look at it either
    rules:
      - {path: '_test\.go', linters: [errcheck, gocognit, noctx]}
      # Tests of whole containers, the programs of the Makefile and the laboratory of the contract tests.
      - {path: '^(e2e|pgctl/pgtest|images)/', linters: [errcheck, noctx]}
      # The manual restores a backup with the age of Debian, which reads no post-quantum key. Users may bring such a key themselves.
      - {text: 'SA1019: filippo\.io/age\.GenerateX25519Identity', linters: [staticcheck]}
issues: {max-issues-per-linter: 0, max-same-issues: 0}
formatters:
  enable: [gofmt, goimports]
