package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
)

// A suggested command can be pasted: it is quoted for a POSIX shell, keeps the user's stores,
// shows no secret, and ends its line.

// correctable is a mistake in the arguments, with the command that was probably meant.
type correctable struct {
	text    string // leads up to the command
	command string
}

func (c correctable) Error() string { return c.text + ": " + c.command }

// suggest returns a subcommand for the stores of s. args are quoted already.
func (s stores) suggest(subcommand, args string) string {
	if s.entry != nil {
		flags := " --config " + format.Quote(s.entry.path)
		if s.entry.name != "" {
			flags += " --locker " + format.Quote(s.entry.name)
		}
		return "interlock " + subcommand + flags + " " + args
	}
	return "interlock " + subcommand + urlFlag("--url", s.url, "URL") + urlFlag("--second-url", s.second, "SECOND_URL") + " " + args
}

// urlFlag replaces a URL that may have a secret with a variable. The shell refuses the command
// while that is unset, so it cannot reach another store.
func urlFlag(flag, url, variable string) string {
	switch {
	case url == "":
		return ""
	case redact.IsPublicURL(url):
		return " " + flag + " " + format.Quote(url)
	}
	return " " + flag + ` "${` + variable + `:?}"`
}

// typedStores returns the stores in cmd's flags. A suggested command inherits those of the environment.
func typedStores(cmd *cobra.Command) stores {
	if usesConfig(cmd) {
		return stores{entry: &entry{path: redact.Name(typedValue(cmd, "config")), name: redact.Name(typedValue(cmd, "locker"))}}
	}
	return stores{url: typedValue(cmd, "url"), second: typedValue(cmd, "second-url")}
}

// typedValue returns a flag's value, the first if it has several, or "".
func typedValue(cmd *cobra.Command, flag string) string {
	if !cmd.Flags().Changed(flag) {
		return ""
	}
	value := cmd.Flag(flag).Value
	if list, ok := value.(pflag.SliceValue); ok {
		return list.GetSlice()[0]
	}
	return value.String()
}

// checkDashes refuses the arguments of a run whose COMMAND has no "--" before it. It must come
// before cobra, which would take COMMAND's flags for its own: "df -h" would exit with 0.
func checkDashes(args []string) error {
	if slices.Contains(args, "--") {
		return nil
	}
	flags := newRun(new(int)).Flags()
	flags.BoolP("help", "h", false, "")
	flags.SetInterspersed(false)
	afterFlags := func(args []string) []string {
		if flags.Parse(args) != nil || flags.Changed("help") {
			return nil // cobra handles both
		}
		return flags.Args()
	}
	words := afterFlags(args)
	if len(words) == 0 {
		return nil
	}
	command := afterFlags(words[1:])
	switch {
	case flags.Changed("ticket"):
		return errors.New("missing -- before the command" + ticketUsage)
	case len(command) == 0:
		return nil
	}
	line, ok := quoteRun(slices.Insert(slices.Clone(args), len(args)-len(command), "--"))
	if !ok {
		return errors.New("missing -- before the command" + runUsage + misplacedURL(words[:1]))
	}
	return correctable{"missing -- before the command; try", line}
}

// quoteRun returns the command line of a run, unless an argument cannot be shown.
func quoteRun(args []string) (string, bool) {
	words := []string{"interlock", "run"}
	isURLFlag := func(arg string) bool { return arg == "--url" || arg == "--second-url" }
	for i, arg := range args {
		public := !redact.MayBeSecret(arg)
		if flag, value, found := strings.Cut(arg, "="); found && isURLFlag(flag) {
			public = redact.IsPublicURL(value)
		} else if i > 0 && isURLFlag(args[i-1]) {
			public = redact.IsPublicURL(arg)
		}
		if !public || !format.IsPrintable(arg) {
			return "", false
		}
		words = append(words, format.Quote(arg))
	}
	return strings.Join(words, " "), true
}

// misplacedURL returns the end of a message about too many arguments, if one of them is a store.
func misplacedURL(args []string) string {
	if slices.ContainsFunc(args, isStoreURL) {
		return "; pass the store in --url or LOCK_URL"
	}
	return ""
}

// unknownCommand returns the error for a word that is no subcommand of parent.
func unknownCommand(parent *cobra.Command, word string) error {
	return fmt.Errorf("unknown command %q%s", word, didYouMean(parent, word, ""))
}

// meantFlags lists what users mean by a flag that the subcommand lacks. The flag with the closest
// spelling would mislead them.
var meantFlags = map[string][]string{
	"ttl":      {"for"},
	"max-hold": {"for"},
	"for":      {"max-hold", "ttl"},
	"timeout":  {"wait", "max-hold", "for"},
}

// similarFlags returns the end of the message about the unknown flag name.
func similarFlags(cmd *cobra.Command, name string) string {
	if meant, ok := meantFlags[name]; ok && cmd.Flag(name) == nil {
		meant = slices.DeleteFunc(slices.Clone(meant), func(flag string) bool { return cmd.Flag(flag) == nil })
		if len(meant) == 0 {
			return ""
		}
		return "; did you mean --" + strings.Join(meant, " or --") + "?"
	}
	var flags cobra.Command // cobra compares only the names of commands
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		flags.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
	})
	return didYouMean(&flags, name, "--")
}

// didYouMean names the subcommands of parent that are closest to word.
func didYouMean(parent *cobra.Command, word, prefix string) string {
	for distance := range 3 {
		parent.SuggestionsMinimumDistance = distance
		if names := parent.SuggestionsFor(word); len(names) > 0 {
			slices.Sort(names)
			return "; did you mean " + prefix + strings.Join(slices.Compact(names), " or "+prefix) + "?"
		}
	}
	return ""
}
