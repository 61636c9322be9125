// Command interlock holds a distributed lock while another command runs.
//
// It also shows who has a lock, and takes a lock away from a holder that hangs. See
// interlock --help.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/internal/harness/bench"
	"github.com/interlock-go/lock/internal/harness/torture"
)

func main() {
	redis.SetLogger(silent{})
	torture.Client()
	bench.Holder()
	code := 0
	root := newRoot(&code)
	root.SetOut(&stdout{signaled: signaled})
	root.SetErr(report.Stderr)
	args := os.Args[1:]
	if len(args) > 0 && (args[0] == "help" || strings.HasPrefix(args[0], cobra.ShellCompRequestCmd)) {
		for i, arg := range args { // these commands print their errors themselves
			args[i] = redact.URLsIn(arg).Hide(arg)
		}
	}
	if cmd, err := execute(root, args); err != nil {
		r := report.New(report.Options{JSON: jsonWanted(args)})
		r.Secrets = redact.URLsIn(args...)
		code = reportMisuse(r, cmd, err)
	}
	report.Drain()
	os.Exit(code)
}

// execute runs root, after the checks that cobra lacks.
func execute(root *cobra.Command, args []string) (*cobra.Command, error) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	switch cmd, rest, err := root.Find(args); {
	case cmd.Name() == "run":
		if err := checkDashes(rest); err != nil {
			return cmd, err
		}
	case len(rest) == 0, strings.HasPrefix(rest[0], "-"), strings.HasPrefix(rest[0], cobra.ShellCompRequestCmd):
	case err != nil, cmd.Name() == "completion": // which would print its help as the script
		return cmd, unknownCommand(cmd, rest[0])
	}
	return root.ExecuteC()
}

// newRoot returns the command with its subcommands, which put their exit code in code.
func newRoot(code *int) *cobra.Command {
	root := &cobra.Command{
		Use:                "interlock",
		Short:              "Distributed locks on the store that you already run",
		SilenceErrors:      true,
		SilenceUsage:       true,
		DisableSuggestions: true, // see unknownCommand
		PersistentPreRunE:  refuseDroppedURLs,
		Version:            version(),
	}
	root.AddCommand(newRun(code), newAcquire(code), newExtend(code), newRelease(code), newStatus(code), newList(code), newWatch(code), newBreak(code), newForget(code), newCopyRecords(code), newDoctor(code), newBench(code), newTorture(code), newMan())
	supervise.AddGuard(root, code)
	root.SetFlagErrorFunc(flagError)
	return root
}

// flagError drops the cause if a URL was given to the wrong flag: parsers quote arbitrary
// parts of their input. It also replaces the text of package strconv.
func flagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		name, _, _ := strings.Cut(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName()), "=")
		if len(name) > 1 {
			err = fmt.Errorf("%w%s", err, similarFlags(cmd, name))
		}
	}
	bad, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return misuse{cmd, err}
	}
	switch flag := bad.GetFlag(); {
	case len(redact.URLsIn(bad.GetValue())) > 0:
		err = fmt.Errorf("--%s takes a value of type %s, not a URL", flag.Name, flag.Value.Type())
	case flag.Value.Type() == "bool":
		err = fmt.Errorf("--%s takes true, false or no value, got %q", flag.Name, bad.GetValue())
	case errors.Is(err, strconv.ErrSyntax):
		err = fmt.Errorf("--%s takes a whole number such as 3, got %q", flag.Name, bad.GetValue())
	case errors.Is(err, strconv.ErrRange):
		err = fmt.Errorf("--%s is out of range: %q", flag.Name, bad.GetValue())
	}
	return misuse{cmd, err}
}

// archiveVersion is set by scripts/archives, through the linker.
var archiveVersion string

// version returns the version of the archive, or of the module if go install built it, or
// else the commit.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	v := cmp.Or(archiveVersion, info.Main.Version)
	if v == "" || v == "(devel)" {
		v = "unreleased"
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				v = "unreleased " + s.Value[:min(len(s.Value), 12)]
			}
		}
	}
	return v + ", " + info.GoVersion
}

// silent stops the Redis client from logging to standard error: the errors contain what
// matters.
type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}

// misuse is a mistake in the arguments of a command.
type misuse struct {
	cmd *cobra.Command
	err error
}

func (m misuse) Error() string { return m.err.Error() }
func (m misuse) Unwrap() error { return m.err }

// jsonWanted looks for --json among arguments that could not be parsed.
func jsonWanted(args []string) bool {
	for _, a := range args {
		switch a {
		case "--":
			return false
		case "--json", "--json=true":
			return true
		}
	}
	return false
}

// reportMisuse reports a mistake in the arguments and returns its exit code.
func reportMisuse(r *report.Reporter, cmd *cobra.Command, err error) int {
	if m, ok := errors.AsType[misuse](err); ok {
		cmd = m.cmd
	}
	if c, ok := errors.AsType[correctable](err); ok {
		r.Suggest("misuse", strings.TrimSuffix(err.Error(), c.command), c.command)
		return exitcode.Misuse
	}
	r.Fail("misuse", err.Error()+" (see "+cmd.CommandPath()+" --help)")
	return exitcode.Misuse
}
