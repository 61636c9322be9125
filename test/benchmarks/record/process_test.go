package record

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
)

// childEnv has the test's program be a process that takes a lock.
const childEnv = "RECORD_CHILD"

// orders are what a child is to do.
type orders struct {
	Store, Library string
	Addrs          []string
	Database, Name string
}

// holdInChild takes the lock, and says until when it thinks to have it.
func holdInChild() {
	var o orders
	if err := json.Unmarshal([]byte(os.Getenv(childEnv)), &o); err != nil {
		panic(err)
	}
	i := slices.IndexFunc(stores, func(s *store) bool { return s.name == o.Store })
	j := slices.IndexFunc(stores[i].libraries, func(l library) bool { return l.name == o.Library })
	c, err := stores[i].libraries[j].open(context.Background(), place{addrs: o.Addrs, database: o.Database}, short)
	if err != nil {
		panic(err)
	}
	h, err := c.take(context.Background(), o.Name) // no deadline: the test kills this process
	if err != nil {
		panic(err)
	}
	last := time.Now() // first: the parent may stop this process as soon as it has the line
	fmt.Println("held")
	for asked := last; h.mine(); asked = time.Now() {
		last = asked
		time.Sleep(time.Millisecond)
	}
	fmt.Println(last.UnixNano())
	select {}
}

// process is a child that holds the cell's lock.
type process struct {
	*child.Process
	lines chan string
}

func (c *cell) process() *process {
	text, err := json.Marshal(orders{Store: c.store.name, Library: c.lib.name, Addrs: c.place.addrs, Database: c.place.database, Name: c.name()})
	if err != nil {
		c.t.Fatal(err)
	}
	p := &process{lines: make(chan string, 2)} // all that it prints
	p.Process, err = child.Start(child.Self(childEnv+"="+string(text)), func(line []byte) bool {
		p.lines <- string(line)
		return true
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(p.Kill)
	if p.line(2*time.Minute) != "held" {
		c.say("the holder's output: %s", p.Output())
		panic(breaks("a free lock is not given"))
	}
	c.say("process %d has the lock", p.Pid())
	return p
}

// line returns the next line of output, or "" if none comes in time.
func (p *process) line(timeout time.Duration) string {
	select {
	case line := <-p.lines:
		return line
	case <-p.Ended():
	case <-time.After(timeout):
	}
	return ""
}

// signal logs a signal that was sent to the holder.
func (c *cell) signal(name string, err error) {
	if err != nil {
		c.t.Fatalf("SIG%s: %v", name, err)
	}
	c.say("the holder gets SIG%s", name)
}

func paused(c *cell) outcome {
	b := c.user("B", long)
	p := c.process()
	c.signal("STOP", p.Stop())
	if _, err := b.take(4 * short); err != nil {
		return breaks("still locked after " + about(4*short))
	}
	woken := time.Now()
	c.signal("CONT", p.Continue())
	line := p.line(slack)
	if line == "" {
		return breaks("never")
	}
	last, err := strconv.ParseInt(line, 10, 64)
	if err != nil {
		c.t.Fatal(err)
	}
	if late := time.Unix(0, last).Sub(woken); late > 0 {
		return breaks("late", "by "+about(late))
	}
	return holds("at once")
}

func killed(c *cell) outcome {
	b := c.user("B", long)
	p := c.process()
	p.Kill()
	c.say("the holder is killed")
	began := time.Now()
	if _, err := b.take(3 * short); err != nil {
		return breaks("not within " + about(3*short))
	}
	return holds("yes", about(time.Since(began)))
}
