package main

import (
	"os"
	"path/filepath"
	"testing"
)

const sampleEvents = `
{"Action":"output","Package":"file","Test":"TestUsers","Output":"    a_test.go:1: only root can\n"}
{"Action":"output","Package":"file","Test":"TestSlow","Output":"    a_test.go:2: slow, and -short is set\n"}
{"Action":"output","Package":"file","Test":"TestUsers","Output":"--- SKIP: TestUsers (0.00s)\n"}
{"Action":"skip","Package":"file","Test":"TestUsers"}
{"Action":"skip","Package":"file","Test":"TestSlow"}
{"Action":"skip","Package":"empty"}
{"Action":"output","Package":"redis","Test":"TestConformance","Output":"    a_test.go:3: not run: fifo: the store is not fair\n"}
{"Action":"output","Package":"redis","Test":"TestConformance","Output":"    a_test.go:3: not run: dns: needs several loopback addresses\n"}
{"Action":"output","Package":"redis","Test":"TestConformance","Output":"    a_test.go:3: not run: move: needs several loopback addresses\n"}
{"Action":"output","Package":"redis","Test":"TestJump","Output":"    a_test.go:4: NOT RUN: TestJump needs redis-clock (install it)\n"}
{"Action":"skip","Package":"redis","Test":"TestJump"}
`

func TestCheckLog_NamesWhatCouldNotRun(t *testing.T) {
	file := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(file, []byte(sampleEvents), 0o600); err != nil {
		t.Fatal(err)
	}
	const (
		root   = "NOT RUN in file: only root can: TestUsers\n"
		slow   = "NOT RUN in file: slow, and -short is set: TestSlow\n"
		checks = "NOT RUN in redis: needs several loopback addresses: dns, move\n"
		server = "NOT RUN in redis: needs redis-clock (install it): TestJump\n"
	)
	for m, want := range map[mode]string{short: root + checks, race: root + slow + checks + server} {
		var r stepRunner
		err := r.checkLog(&step{mode: m}, nil, file)
		if got := describeSkipped(r.skipped); err != nil || got != want {
			t.Errorf("got %v and:\n%swant:\n%s", err, got, want)
		}
	}
	if new(stepRunner).checkLog(&step{}, []string{"INTERLOCK_REQUIRE=all"}, file) == nil {
		t.Error("a skipped test passes although all servers are here")
	}
}
