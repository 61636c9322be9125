//go:build unix

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// coordinator starts and pauses the sellers, and counts their sales.
type coordinator struct {
	sellers  []*seller
	messages chan message
	waiting  []*seller // sellers that read the stock during a pause, and must not write yet
	result   result
}

type seller struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser
}

type message struct {
	from   *seller
	status status
}

// result counts what happened with one protection.
type result struct {
	sold, refused int
	finished      int // sellers that found the stock sold out
}

func (r result) oversold() int { return r.sold - initialStock }

// startSellers runs copies of this program.
func startSellers(ctx context.Context, lockURL, stockURL string) (*coordinator, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c := &coordinator{messages: make(chan message)}
	for range sellers {
		s := &seller{cmd: exec.CommandContext(ctx, self)}
		s.cmd.Env = append(os.Environ(), sellerEnv+"=1", "LOCK_URL="+lockURL, "DATABASE_URL="+stockURL)
		s.cmd.Stderr = os.Stderr
		stdout, err := s.cmd.StdoutPipe()
		if err == nil {
			s.stdin, err = s.cmd.StdinPipe()
		}
		if err == nil {
			err = s.cmd.Start()
		}
		if err != nil {
			c.killSellers()
			return nil, err
		}
		c.sellers = append(c.sellers, s)
		go func() {
			for lines := bufio.NewScanner(stdout); lines.Scan(); {
				c.messages <- message{s, status(lines.Text())}
			}
			c.messages <- message{s, statusExited}
		}()
	}
	return c, nil
}

// killSellers ends all sellers, even paused ones.
func (c *coordinator) killSellers() {
	for _, s := range c.sellers {
		_ = s.cmd.Process.Kill()
	}
	for running := len(c.sellers); running > 0; {
		if m := <-c.messages; m.status == statusExited {
			_ = m.from.cmd.Wait()
			running--
		}
	}
}

// sellAll refills the stock, and lets the sellers sell it with one protection.
func (c *coordinator) sellAll(ctx context.Context, stock storage, p protection) (result, error) {
	if err := stock.write(ctx, initialStock); err != nil {
		return result{}, err
	}
	c.result = result{}
	for _, s := range c.sellers {
		s.send(p.name)
	}
	const readsBetweenPauses = initialStock / (pauses + 1)
	var reads, paused int
	for c.result.finished < len(c.sellers) {
		m, err := c.receive(ctx)
		if err != nil {
			return result{}, err
		}
		if m.status != statusRead {
			continue
		}
		reads++
		pauseIsDue := paused < pauses && reads%readsBetweenPauses == 0
		if !pauseIsDue {
			m.from.allowWrite()
			continue
		}
		paused++
		if err := c.pause(ctx, m.from, paused == 1); err != nil {
			return result{}, err
		}
	}
	return c.result, nil
}

// pause stops a seller between its read and its write, until a successor has read the stock. Both
// then write, in the given order.
func (c *coordinator) pause(ctx context.Context, s *seller, successorFirst bool) error {
	if err := s.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	successor, err := c.awaitRead(ctx)
	if err != nil {
		return err
	}
	if successorFirst {
		err = c.awaitWrite(ctx, successor)
	} else {
		c.waiting = append(c.waiting, successor)
	}
	if err = errors.Join(err, s.cmd.Process.Signal(syscall.SIGCONT)); err != nil {
		return err
	}
	if err := c.awaitWrite(ctx, s); err != nil {
		return err
	}
	for _, other := range c.waiting {
		other.allowWrite()
	}
	c.waiting = nil
	return nil
}

// awaitRead returns the next seller that reads the stock.
func (c *coordinator) awaitRead(ctx context.Context) (*seller, error) {
	for {
		if m, err := c.receive(ctx); err != nil || m.status == statusRead {
			return m.from, err
		}
	}
}

// awaitWrite lets only s write, and waits for the outcome.
func (c *coordinator) awaitWrite(ctx context.Context, s *seller) error {
	s.allowWrite()
	for {
		m, err := c.receive(ctx)
		switch {
		case err != nil:
			return err
		case m.status == statusRead:
			c.waiting = append(c.waiting, m.from)
		case m.from == s:
			return nil
		}
	}
}

// receive returns the next message of any seller, and counts it.
func (c *coordinator) receive(ctx context.Context) (message, error) {
	select {
	case m := <-c.messages:
		switch m.status {
		case statusRead:
		case statusSold:
			c.result.sold++
		case statusRefused:
			c.result.refused++
		case statusSoldOut:
			c.result.finished++
		case statusExited:
			go func() { c.messages <- m }() // killSellers waits for it
			return m, errors.New("a seller exited")
		}
		return m, nil
	case <-time.After(time.Minute): // longer than any TTL here
		return message{}, errors.New("no seller answered for a minute")
	case <-ctx.Done():
		return message{}, ctx.Err()
	}
}

func (s *seller) allowWrite() { s.send("write") }

// send ignores errors: if the seller has exited, receive reports that.
func (s *seller) send(line string) { _, _ = fmt.Fprintln(s.stdin, line) }
