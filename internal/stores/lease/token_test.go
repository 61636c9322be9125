package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestToken_GrowsOverReleasesAndDeletes(t *testing.T) {
	for name, config := range map[string]Config{"counter": {}, "patches": {Patches: true}, "clock": {ClockFloor: true, Resolution: time.Second}} {
		runCase(t, name, config, func(t *testing.T, s *storage) {
			var last int64
			for i := range 24 {
				c := claim(fmt.Sprint("holder", i), 0)
				c.Fenced = i%4 != 0
				if s.ask(c, driver.Take, driver.Granted); c.Token <= last && (c.Fenced || c.Token != 0) {
					t.Fatalf("%s got token %d after %d", c.ID, c.Token, last)
				}
				last = max(last, c.Token)
				s.wantEntries(c.ID, "")
				if s.ask(c, driver.Free, driver.Gone); i%3 != 0 {
					clear(s.records)
				}
			}
		})
	}
}

func TestToken_GrowsAfterTheClockWasSetBack(t *testing.T) {
	withStorage(t, Config{ClockFloor: true, Resolution: time.Second}, func(t *testing.T, s *storage) {
		last := time.Now().Add(time.Hour).UnixMicro()
		s.set(Record{Token: last})
		if c := s.hold("holder", 0); c.Token <= last {
			t.Errorf("token %d after %d", c.Token, last)
		}
	})
}
