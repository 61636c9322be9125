package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/interlock-go/lock"
)

// Both commands answer with the lock's name for each entry.
func init() {
	commands["list"] = func(ctx context.Context, p *peer, _ []string) (string, error) {
		var names []string
		for e, err := range lock.List(ctx, p.locker, "") {
			if err != nil {
				return "", err
			}
			names = append(names, e.Name)
		}
		return strings.Join(names, " "), nil
	}
	commands["inspect"] = func(ctx context.Context, p *peer, args []string) (string, error) { // NAME
		entries, err := lock.Inspect(ctx, p.locker, args[0])
		var names []string
		for _, e := range entries {
			names = append(names, e.Name)
		}
		return strings.Join(names, " "), err
	}
}

// The command "holder" answers with the first holder's HeldFor in nanoseconds, or 0 in a version
// without that field, and then with its other fields.
func init() {
	commands["holder"] = func(ctx context.Context, p *peer, args []string) (string, error) { // NAME
		entries, err := lock.Inspect(ctx, p.locker, args[0])
		if len(entries) == 0 {
			return "", cmp.Or(err, errors.New("not held"))
		}
		e := entries[0]
		var heldFor int64
		if field := reflect.ValueOf(e).FieldByName("HeldFor"); field.IsValid() {
			heldFor = field.Int()
		}
		return fmt.Sprintf("%d %q id=%q token=%d waits=%t lost=%t expires=%t", heldFor, e.Owner, e.ID, e.Token, e.Waits, e.Lost, e.Left > 0), nil
	}
}
