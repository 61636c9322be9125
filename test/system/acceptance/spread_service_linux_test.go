package acceptance

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

func init() { services["spread"] = instance.spread }

// memoryReport precedes the MiB that the service has gained in Spread. It prints them at SIGUSR1.
const memoryReport = "MiB in use:"

// spread works on its share of the names in the file INSTANCE.names, until SIGTERM. The
// first name, up to its hyphen, names the group. The work fails if the file INSTANCE.fails exists.
func (i instance) spread(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGTERM) // it may outlast the suite's timeout
	defer stop()
	resumed, stop := signal.NotifyContext(context.Background(), syscall.SIGCONT)
	defer stop()
	names, err := os.ReadFile(i.name + ".names")
	if err != nil {
		return err
	}
	f, err := os.OpenFile(string(i.journal), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	reportMemoryAtSignal()

	group, _, _ := strings.Cut(string(names), "-")
	lists := make(chan []string)
	go rereadNames(i.name+".names", lists)

	return leader.Spread(ctx, i.locker, group, strings.Fields(string(names)), func(ctx context.Context, name string, t leader.Term) error {
		if _, err := os.Stat(i.name + ".fails"); err == nil {
			return syscall.ENOSPC
		}
		record := func(kind termEventKind, at time.Time) {
			if _, err := fmt.Fprintln(f, termEvent{kind, i.name, name, int64(t.Token), at}); err != nil {
				log.Fatal(err)
			}
		}
		h, _ := lock.FromContext(ctx)
		if err := h.Err(); err != nil { // the process was paused since the grant
			return err
		}
		record(termBegan, time.Now())
		select {
		case <-ctx.Done():
		case <-resumed.Done():
			if h.Err() == nil {
				record(termTrusted, time.Now())
			}
			<-ctx.Done()
		}
		time.Sleep(50 * time.Millisecond) // drain
		if errors.Is(h.Err(), lock.ErrLost) {
			record(termLost, h.Deadline())
		} else {
			record(termEnded, time.Now())
		}
		return nil
	}, leader.LockOptions(lock.Owner(i.name)), leader.NamesFrom(lists))
}

// rereadNames polls, so that the processes see a change at different times.
func rereadNames(path string, lists chan<- []string) {
	for range time.Tick(time.Second) {
		names, err := os.ReadFile(path)
		if err != nil {
			log.Fatal(err)
		}
		lists <- strings.Fields(string(names))
	}
}

func reportMemoryAtSignal() {
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, syscall.SIGUSR1)
	runtime.GC()
	before := heapAndStacks()
	go func() {
		<-asked
		runtime.GC()
		fmt.Println(memoryReport, heapAndStacks()-before)
	}()
}
