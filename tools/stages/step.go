package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// logDir has the whole output of each step's last run.
const logDir = "bin/stages"

// fastBuild runs a command with the compiler flags of make demo.
const fastBuild = "scripts/fast-build"

// maxOverlapping is how many packages of a step that overlaps run at a time: all five stores.
const maxOverlapping = 5

// lowPriority runs a command with the processor time that others leave.
var lowPriority = []string{"nice", "-n", "15"}

// errNoServers ends a stage, so that the advice of scripts/servers is the last output.
var errNoServers = errors.New("no servers")

// compilerEnv makes the compiler collect its garbage less often, and so faster.
var compilerEnv = []string{"GOGC=400"}

// stage is the unit that is timed, remembered and resumed.
type stage struct {
	name  string
	about string // what it tests
	tiers []string
	steps []step
}

func (s stage) isIn(name string) bool { return s.name == name || slices.Contains(s.tiers, name) }

// firstTier returns the smallest tier that has the stage.
func (s stage) firstTier() string {
	tiers := []string{"quick", "test", "gate", "full", "nightly"}
	return tiers[slices.IndexFunc(tiers, s.isIn)]
}

// mode is how a step's tests are built and run.
type mode int

const (
	race       mode = iota // with the race detector
	noRace                 // for load on code that another step runs with it
	short                  // with -short and Go's test cache, and without servers
	quickBuild             // on the main stores' servers, with the packages that short has compiled
	fuzz                   // each target for FUZZTIME
)

// step is one call of go test, or of a script.
type step struct {
	in, except string // folders, or patterns such as "fence/..."
	first      string // folders whose tests take longest, and so start first
	ifEdited   string // folders that run only while they have uncommitted changes
	run, skip  string // regular expressions for the names of tests
	subtests   string // the rest of go test's -run, if only a part of each test runs
	tag        string
	benchmarks bool

	script []string // runs in place of go test; in and run then say which tests it runs whole
	mode   mode
	extra  bool // it needs scripts/extra-servers
	serial bool // one package at a time, since each keeps two processors busy
	env    []string

	// overlaps lets the following steps go on while it runs, since its tests mostly wait. Their builds, and
	// their tests without servers, get only the processor time that it leaves.
	overlaps bool
}

type stepRunner struct {
	tests    []test
	settings map[string][]string // the variables that each script for servers has set

	mu      sync.Mutex
	skipped []skippedTest
}

func (r *stepRunner) perform(st stage) error {
	errs := make([]error, len(st.steps))
	var running sync.WaitGroup
	var priority []string
	for i := range st.steps {
		s := &st.steps[i]
		run, err := r.prepare(s, priority, fmt.Sprintf("%s/%s-%d.json", logDir, st.name, i+1))
		switch {
		case err != nil:
			errs[i] = err
		case s.overlaps:
			running.Go(func() { errs[i] = run() })
			priority = lowPriority
		default:
			errs[i] = run()
		}
		if errors.Is(err, errNoServers) {
			break
		}
	}
	running.Wait()
	return errors.Join(errs...)
}

// prepare installs the step's servers and compiles its tests, and returns a function that runs them.
// priority is lowPriority or nil.
func (r *stepRunner) prepare(s *step, priority []string, logFile string) (run func() error, _ error) {
	if s.script != nil {
		env, err := r.environment(s)
		return func() error { return execute(env, s.script...) }, err
	}
	tests := s.selects(r.tests, runtime.GOOS)
	if s.ifEdited != "" {
		tests = withoutUnedited(tests, s.ifEdited, ".")
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("no test in %q matches %q", s.in, s.run)
	}
	if s.mode == fuzz {
		env, err := r.environment(s)
		return func() error { return runFuzzer(env, tests) }, err
	}
	build := s.buildArgs(tests)
	env, err := r.compileAndInstall(s, priority, build)
	if err != nil {
		return nil, err
	}
	if s.mode != short {
		priority = nil
	}
	format := "pkgname"
	if os.Getenv("VERBOSE") != "" {
		format = "testname"
	}
	runner := []string{"bin/gotestsum", "--format=" + format, "--hide-summary=skipped", "--jsonfile=" + logFile, "--"}
	return func() error {
		err := execute(env, slices.Concat(priority, s.wrapper(), runner, s.testFlags(), build)...)
		return errors.Join(err, r.checkLog(s, env, logFile))
	}, nil
}

func runFuzzer(env []string, tests []test) (err error) {
	for _, t := range tests {
		err = errors.Join(err, execute(env, "go", "test", "-vet=off", "-run=^$", "-fuzz=^"+t.name+"$", "-fuzztime="+cmp.Or(os.Getenv("FUZZTIME"), "10s"), "./"+t.dir()))
	}
	return err
}

// compileAndInstall compiles the step's packages while its servers are installed, and returns its
// variables. The tests are compiled before any runs, so that the compiler does not slow them.
func (r *stepRunner) compileAndInstall(s *step, priority, build []string) ([]string, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	compiled := make(chan error, 1)
	go func() {
		err := executeUntil(ctx, compilerEnv, slices.Concat(priority, s.wrapper(), []string{"go", "list", "-test", "-export", `-f={{""}}`}, build))
		if err == nil {
			err = executeUntil(ctx, compilerEnv, []string{"env", "GOWORK=off", fastBuild, "go", "build", "-C=tools/gotestsum", "-o=../../bin/", "gotest.tools/gotestsum"})
		}
		compiled <- err
	}()
	env, err := r.environment(s)
	if err != nil {
		cancel()
	}
	return env, cmp.Or(err, <-compiled)
}

// wrapper returns the command that the step's builds run through, if any.
func (s *step) wrapper() []string {
	if s.mode == short || s.mode == quickBuild {
		return []string{fastBuild}
	}
	return nil
}

// buildArgs returns the flags of the build, and only the packages that have one of the tests.
func (s *step) buildArgs(tests []test) []string {
	args := []string{"-race=" + strconv.FormatBool(s.mode == race), "-tags=" + s.tag}
	first := slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return !matchesDir(s.first, t.dir()) })
	return append(args, packagesOf(append(first, tests...))...)
}

func packagesOf(tests []test) (dirs []string) {
	for _, t := range tests {
		if dir := "./" + t.dir(); !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

func (s *step) testFlags() []string {
	packages := runtime.GOMAXPROCS(0) + 1 // tests mostly wait
	switch {
	case s.serial:
		packages = 1
	case s.overlaps:
		packages = maxOverlapping
	}
	run := "(" + s.run + ")"
	if s.subtests != "" {
		run += "/" + s.subtests
	}
	flags := []string{"-vet=off", "-timeout=30m", "-p=" + strconv.Itoa(packages), "-run=" + run, "-skip=" + s.skip} // make lint vets
	if s.mode == short {
		return append(flags, "-short")
	}
	return append(flags, "-count=1")
}

// environment installs the step's servers, and returns the variables that the step gets.
func (r *stepRunner) environment(s *step) ([]string, error) {
	// The race detector lets every process sleep for a second before it ends, and the tests start hundreds.
	env := append([]string{"GORACE=atexit_sleep_ms=10 " + os.Getenv("GORACE")}, s.env...)
	var scripts []string
	switch {
	case s.mode == short || s.mode == fuzz:
		env = append(env, "INTERLOCK_SERVERS=env", "INTERLOCK_REQUIRE=", "INTERLOCK_REDIS_ADDR=", "INTERLOCK_POSTGRES_URL=", "INTERLOCK_ETCD_ADDR=", "INTERLOCK_ZOOKEEPER_ADDR=")
	case s.mode == quickBuild:
		scripts = append(scripts, fastBuild+" scripts/servers --main")
	case s.script == nil:
		scripts = append(scripts, "scripts/servers")
	}
	if s.extra {
		scripts = append(scripts, "scripts/extra-servers")
	}
	for _, script := range scripts {
		key := fmt.Sprint(script, s.env)
		if r.settings[key] == nil {
			cmd := exec.Command("bash", "-ec", `settings=$(GOGC=400 $0); eval "$settings"; env | grep -E '^(INTERLOCK_|TESTCONTAINERS_|DOCKER_HOST=)'`, script)
			cmd.Env, cmd.Stderr = append(os.Environ(), s.env...), os.Stderr
			out, err := cmd.Output()
			if err != nil {
				return nil, fmt.Errorf("%w: %s: %w", errNoServers, script, err)
			}
			r.settings[key] = strings.Split(strings.TrimSpace(string(out)), "\n")
		}
		env = append(env, r.settings[key]...)
	}
	return env, nil
}

func execute(env []string, args ...string) error {
	return executeUntil(context.Background(), env, args)
}

func executeUntil(ctx context.Context, env, args []string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...) //nolint:gosec // the plan names the programs
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", filepath.Base(args[0]), err)
	}
	return nil
}

// checkLog notes the tests that a step skipped.
func (r *stepRunner) checkLog(s *step, env []string, file string) error {
	events, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	l, err := readLog(bytes.NewReader(events))
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if l.retries > 0 {
		log.Print("Timing assertions retried after a measured stall: ", l.retries)
	}
	if s.mode == short {
		l.skipped = slices.DeleteFunc(l.skipped, func(t skippedTest) bool { return leftOutByShort.MatchString(t.reason) })
	}
	r.mu.Lock()
	r.skipped = append(r.skipped, l.skipped...)
	r.mu.Unlock()
	if len(l.skipped) > 0 && slices.Contains(env, "INTERLOCK_REQUIRE=all") {
		return fmt.Errorf("all servers are here, so no test may be skipped, but %s was", l.skipped[0].name)
	}
	return nil
}
