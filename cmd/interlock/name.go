package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock/driver"
)

// oneName checks that the lock's NAME is the only argument.
func oneName(cmd *cobra.Command, args []string) error {
	switch len(args) {
	case 0:
		return misuse{cmd, errors.New("missing lock name")}
	case 1:
		return notURL(cmd, args)
	}
	return misuse{cmd, fmt.Errorf("expected one lock name, got %d arguments", len(args))}
}

// notURL refuses a store's URL in place of a lock name or prefix. Beside --url it is taken
// for a name, since a lock may be named after the database that it protects.
func notURL(cmd *cobra.Command, args []string) error {
	if len(args) == 0 || cmd.Flags().Changed("url") {
		return nil
	}
	scheme, _, found := strings.Cut(driver.TrimURL(args[0]), "://")
	u, _, err := driver.Find(scheme + "://")
	if !found || err != nil {
		return nil //nolint:nilerr // no store has this scheme
	}
	if u.Scheme != strings.ToLower(scheme) && !strings.Contains(scheme, "+") {
		return nil // another client's scheme, such as s3a, may begin the names of existing locks
	}
	return misuse{cmd, errors.New("the argument is a store's URL, not a lock name: pass the store in --url or LOCK_URL (beside --url, a name may be a URL)")}
}

func oneTicket(cmd *cobra.Command, args []string) error {
	switch len(args) {
	case 0:
		return misuse{cmd, errors.New(`missing ticket: expected the output of "interlock acquire"`)}
	case 1:
		return checkTicket(cmd, args[0])
	}
	return misuse{cmd, fmt.Errorf("expected one ticket, got %d arguments", len(args))}
}

// checkTicket refuses an empty ticket before any connection. lock.Resume finds other mistakes.
func checkTicket(cmd *cobra.Command, ticket string) error {
	if driver.TrimURL(ticket) == "" {
		return misuse{cmd, errors.New(`the ticket is empty: expected the output of "interlock acquire"`)}
	}
	return nil
}
