package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestList_HolderHasWaited_IsNotFirst(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ago := func(d time.Duration) time.Time { return time.Now().Add(-d) }
		holders := []lock.Entry{
			{Name: "unknown", Owner: "web-4", Since: ago(time.Hour)},
			{Name: "leader", Owner: "web-2", Since: ago(109 * time.Second), HeldFor: 13 * time.Second},
			{Name: "stuck", Owner: "web-1", Since: ago(time.Minute), HeldFor: time.Minute, Left: 25 * time.Second},
		}
		slices.SortFunc(holders, longestHeldFirst)
		waiters := map[string]int{"stuck": 2}

		var table, lines strings.Builder
		if err := new(inspectFlags).showList(&table, holders, waiters); err != nil {
			t.Fatal(err)
		}
		const want = "" +
			"NAME     STATE  OWNER  FOR      ENDS IN  WAITERS\n" +
			"stuck    held   web-1  1m00s    25s      2\n" +
			"leader   held   web-2  13s               0\n" +
			"unknown  held   web-4  <=1h00m           0\n"
		if table.String() != want {
			t.Errorf("list prints\n%swant\n%s", &table, want)
		}
		if err := (&inspectFlags{json: true}).showList(&lines, holders, waiters); err != nil {
			t.Fatal(err)
		}
		json := lines.String()
		if !strings.Contains(json, `"held_seconds":60,"left_seconds":25,"waiters":2}`) || strings.Count(json, "held_seconds") != 2 {
			t.Errorf("list --json prints %s", json)
		}
	})
}
