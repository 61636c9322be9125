# Every linter is on. One that is off has its reason beside it, and so has each
# exception.
version: "2"

run:
  build-tags: [compat, oldest]

linters:
  default: all
  disable:
    # Layout and words that gofmt leaves to people, and that differ here on purpose.
    - wsl              # blank lines at places that a rule chooses
    - wsl_v5           # the same
    - nlreturn         # the same
    - lll              # a long line that reads well stays; gofmt does not break lines either
    - funcorder        # methods stand in the order of their story, not by export
    - embeddedstructfieldcheck # the same, for fields
    - varnamelen       # a short name in a short scope is Go's way
    - nonamedreturns   # a deferred function needs the name, and it documents
    - predeclared      # the plainest word may be a builtin's that nobody needs there
    - inamedparam      # a type can say all
    - noinlineerr      # if err := …; err != nil is the usual form
    - tagalign         # columns in struct tags
    # Counting in place of reading. Files have one subject and at most 450 lines.
    - cyclop           # branches
    - gocognit         # the same
    - gocyclo          # the same
    - funlen           # lines
    - maintidx         # a formula of both
    - nestif           # depth
    - mnd              # a number whose meaning its line tells needs no name
    - goconst          # two equal strings may mean two things
    - gomodguard       # its successor gomodguard_v2 is on
    - tagliatelle      # snake_case in what the examples print
    # Rules against what this project does with a reason.
    - exhaustruct      # zero values mean something, and options rest on it
    - exhaustruct_v5   # the same
    - protogetter      # etcd's messages are plain structs, and its own client reads them so
    - err113           # errors are sentinels with details that no caller compares
    - wrapcheck        # the engine wraps once, with verb and name; a backend must not
    - contextcheck     # clean-up runs on when the caller's context has ended
    - containedctx     # a handle has a context by design, and a check's T
    - gochecknoglobals # sentinel errors, tables and the registry of schemes are globals
    - gochecknoinits   # backends register their URL schemes in init, as database/sql's do
    - ireturn          # Open, New and NewBackend return the contract's interfaces
    - recvcheck        # Token and URL are values that also decode into themselves
    - paralleltest     # many tests measure time, and two processors are few
    - tparallel        # the same
    - testpackage      # the engine's tests look inside
    - thelper          # a table's function is no helper: its failures are told by its own lines
    - prealloc         # a handful of elements
    - forcetypeassert  # a panic is the right end where only a fault of ours has another type
    - exhaustive       # a switch names the cases that differ
    - noctx            # a guard, a proxy and a server outlive the call that made them
    - goprintffuncname # Mistake and note read as words

  settings:
    depguard:
      rules:
        library:
          files: ["$all", "!$test", "!**/internal/harness/testserver/*.go", "!**/test/**", "!**/internal/testrig/**", "!**/examples/**", "!**/storetest/**"]
          deny:
            - {pkg: github.com/interlock-go/lock/internal/harness/testserver, desc: for tests only}
            - {pkg: github.com/testcontainers, desc: "for tests only, through internal/harness/testserver"}
            - {pkg: github.com/moby, desc: "for tests only, through internal/harness/testserver"}
            - {pkg: github.com/interlock-go/lock/test/sim, desc: for tests only}
            - {pkg: github.com/alicebob, desc: "for tests only, through test/sim"}
            - {pkg: testing, desc: conformance works with any T}
    errcheck:
      exclude-functions:
        # Nothing can be done, and the line before has the error that counts.
        - fmt.Fprint
        - fmt.Fprintln
        - fmt.Fprintf
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - (*net.TCPConn).Close
        - (*net.TCPListener).Close
        - (*net.conn).Close
        - (*net.TCPConn).SetLinger
        - (github.com/interlock-go/lock.Locker).Close
        # Called for what they do; the state that they tell is looked at elsewhere.
        - (*github.com/interlock-go/lock.Handle).Err
        - (*github.com/interlock-go/lock.Handle).errAt
        - (*github.com/interlock-go/lock.Handle).lose
        - (*github.com/interlock-go/lock/conformance.T).lossOf
        - (context.Context).Err
    dupword:
      ignore: [end, END, all, "place,", "rank,", Purpose, Fencing, Ends] # Lua's and SQL's, and fields named like their types
    errorlint:
      errorf: false # %v where a message tells of an error that callers must not match
    gomoddirectives:
      replace-local: true # nested modules use the tree that they stand in
    gosec:
      excludes:
        - G104 # errcheck's subject
        - G204 # running a command that a variable names is what "run" and the tests do
        - G304 # so is opening a file that a URL names
        - G404 # jitter and ports, never a secret: identities come from crypto/rand
        - G115 # system calls have their own widths; what users give is checked where it comes in
    staticcheck:
      checks:
        - all
        - -QF1001 # De Morgan's other form is not always the clearer one
        - -ST1000 # the package's comment stands in one file
        - -ST1005 # the suite's findings are sentences that begin with a method's name

    usetesting:
      os-mkdir-temp: false # a folder that other users can enter, or on a certain disk

  exclusions:
    generated: lax
    rules:
      - linters: [revive] # a function's type has parameters that one of its kind does not need
        text: unused-parameter
      - linters: [revive] # see predeclared
        text: redefines-builtin-id
      - linters: [revive] # if err … else … keeps the name where it is needed
        text: indent-error-flow
      - path: _test\.go
        linters:
          - errcheck   # a test that goes wrong elsewhere says so itself
          - errchkjson # the same
          - gosec      # passwords and files of tests
          - musttag    # structs that a test sends to its own child
          - unparam    # helpers take what the next test will need
          - dupl       # tests of two kinds may be alike
          - perfsprint # speed that nobody needs
          - forbidigo  # tests and examples print
          - gocritic   # an Example ends with log.Fatal
      - path: ^(examples/|cmd/)|^main\.go
        linters: [forbidigo] # programs print
      - path: ^(cmd/interlock|internal/harness/torture)/ # the other end of the pipe may be dead, and that shows when it closes
        linters: [errchkjson]
      - path: ^examples/ # the same, of a worker
        linters: [errchkjson, errcheck]
      - path: ^(test|internal/testrig|internal/harness/(child|testserver|nameserver|ports))/ # tests' own tools
        linters: [errcheck, errname, gosec, nilnil, gocritic]
      - path: ^lock\.go$ # package driver documents what is passed on
        linters: [revive]
        text: comment on exported type
      - path: ^all/ # links the stores for its importers
        linters: [revive]
      - path: conformance/child|^internal/harness/torture/
        linters: [musttag] # the same program reads what it wrote

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
