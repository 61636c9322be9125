//go:build linux

package operations

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

func init() {
	file := named("file")
	define(
		Action{Operation: StoreFull, On: file, Takes: 20 * time.Second, Prepare: mountSmallDisk, Do: fillDiskSpace},
		Action{Operation: StoreFull, Variant: "inodes", On: file, Takes: 40 * time.Second, Prepare: mountSmallDisk, Do: fillDiskInodes},
	)
	lacks(file, "Files need no server, network or login.", Restart, Switchover, Failover, SilentMember, CannotServe, NewMember,
		Resharding, DNSOutage, NameMoves, NoConnections, NewPassword, TokenExpires, OpenTransaction, Migration)
	except(Exception{
		On: file, In: []Operation{StoreFull}, Variants: []string{"inodes"}, Outcome: NoNewLocks,
		Because: "Each new lock is a file, which needs an inode.",
	})
}

// smallDisk returns the directory above the lock directory.
func smallDisk(c *Cell) string { return filepath.Dir(c.Store.URL[len("file://"):]) }

func mountSmallDisk(c *Cell) {
	dir, size := smallDisk(c), "size=1m,nr_inodes=200"
	if c.under(ManyLocks) {
		size = "size=24m,nr_inodes=6000"
	}
	if err := syscall.Mount("interlock-test", dir, "tmpfs", 0, size); err != nil {
		c.Skipf("only root can make a small disk: %v", err)
	}
	c.Cleanup(func() { c.Must(syscall.Unmount(dir, syscall.MNT_DETACH)) })
}

// fillDisk writes files of a size until the disk is full, checks the locks, and removes them.
func fillDisk(c *Cell, size int) {
	dir := filepath.Join(smallDisk(c), "logs")
	c.Must(os.Mkdir(dir, 0o700))
	full := 0
	for i := 0; full < 10; i++ { // the application frees some room now and then
		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), make([]byte, size), 0o600); errors.Is(err, syscall.ENOSPC) {
			full++
			time.Sleep(300 * time.Millisecond)
		} else {
			c.Must(err)
		}
	}
	c.AwaitRenewals()
	c.CheckNewLocks()
	c.Must(os.RemoveAll(dir))
}

func fillDiskSpace(c *Cell) { fillDisk(c, 64<<10) }

func fillDiskInodes(c *Cell) { fillDisk(c, 0) }
