//go:build unix

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

// sellerEnv is the environment variable that makes this program a seller.
const sellerEnv = "INVENTORY_SELLER"

// status is a line that a seller prints for the coordinator.
type status string

const (
	statusRead    status = "read" // it has read the stock, and writes when it gets a line
	statusSold    status = "sold"
	statusRefused status = "refused"
	statusSoldOut status = "sold out" // it waits for the name of the next protection
	statusExited  status = "exited"   // its output has ended
)

// runSeller reads the names of protections, and sells with each until the stock is sold out.
func runSeller(ctx context.Context, in io.Reader, out io.Writer) error {
	stock, err := openStorage(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer stock.Close()
	locker, err := lock.Open(ctx, os.Getenv("LOCK_URL"))
	if err != nil {
		return err
	}
	defer locker.Close()

	lines := bufio.NewScanner(in)
	waitForCoordinator := func() {
		fmt.Fprintln(out, statusRead)
		lines.Scan()
	}
	for lines.Scan() {
		i := slices.IndexFunc(protections, func(p protection) bool { return p.name == lines.Text() })
		var last status
		for last != statusSoldOut {
			switch err := protections[i].sellOne(ctx, locker, stock, waitForCoordinator); {
			case err == nil:
				last = statusSold
			case errors.Is(err, errSoldOut):
				last = statusSoldOut
			case errors.Is(err, errRefused), errors.Is(err, fence.ErrStale):
				last = statusRefused
			default:
				return err
			}
			fmt.Fprintln(out, last)
		}
	}
	return lines.Err()
}
