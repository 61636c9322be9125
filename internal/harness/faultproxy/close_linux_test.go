package faultproxy

import "testing"

// A child process has a copy of every socket from its fork until its exec.
func TestClose_ChildProcessIsStarting_FreesTheAddress(t *testing.T) {
	target, _ := echo(t)
	p, err := Listen("127.0.0.99:0", target)
	if err != nil {
		t.Fatal(err)
	}
	inherited, err := p.listener.File()
	if err != nil {
		t.Fatal(err)
	}
	defer inherited.Close()
	p.Close()
	next, err := Listen(p.Addr(), target)
	if err != nil {
		t.Fatal(err)
	}
	next.Close()
}
