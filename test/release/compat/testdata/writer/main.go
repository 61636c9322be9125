// Writer stores data with the API of an earlier commit, and prints what a later reader needs:
//
//	writer VERB ADDRESS NAME [ARGUMENT]
//
// The build for a commit has the files of its format and of the earlier ones: see formats.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all"
)

const owner = "web-1:4711"

type verb func(ctx context.Context, address, name, argument string) (string, error)

var verbs = map[string]verb{"lock": withLocker(takeLock)}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	args := append(os.Args[1:], "")
	result, err := verbs[args[0]](ctx, args[1], args[2], args[3])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result)
}

// withLocker makes a verb whose address is a store's URL.
func withLocker(do func(ctx context.Context, l lock.Locker, name, argument string) (string, error)) verb {
	return func(ctx context.Context, url, name, argument string) (string, error) {
		l, err := lock.Open(ctx, url, lock.Owner(owner))
		if err != nil {
			return "", err
		}
		result, err := do(ctx, l, name, argument)
		return result, errors.Join(err, l.Close())
	}
}

// takeLock acquires and releases a lock, and returns its token.
func takeLock(ctx context.Context, l lock.Locker, name, _ string) (string, error) {
	h, err := l.Acquire(ctx, name, lock.WithToken())
	if err != nil {
		return "", err
	}
	token, _ := h.Token()
	return token.String(), h.Release(ctx)
}
