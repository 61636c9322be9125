package replicas

import "testing"

func TestParseInfo(t *testing.T) {
	const one = "connected_slaves:1\r\nslave0:ip=10.0.0.1,"
	for lines, want := range map[string][3]int{ // attached, responsive and hidden
		"connected_slaves:0\r\nslave_priority:100":     {0, 0, 0},
		one + "port=1,state=online,offset=7,lag=1":     {1, 1, 0},
		one + "port=1,state=online,offset=7,lag=9":     {1, 0, 0},
		one + "port=1,state=send_bulk,offset=0,lag=0":  {1, 0, 0},
		one + "port=1,state=online,lag=9":              {1, 1, 0}, // Dragonfly
		one + "port=1,state=stable_sync,lag=9":         {1, 1, 0},
		one + "port=1,state=full_sync,lag=0":           {1, 0, 0},
		one + "port=1,offset=7,lag=9":                  {1, 1, 0}, // Kvrocks
		one + "port=0,state=online,offset=0,lag=0":     {0, 0, 1}, // Redis Enterprise
		one + "port=0,state=online,offset=0,lag=9":     {0, 0, 0}, // redis-cli --replica
		one + "port=0,state=send_bulk,offset=0,lag=0":  {0, 0, 0}, // redis-cli --rdb
		"connected_slaves:3\r\nmaster_repl_offset:100": {0, 0, 3}, // Azure Cache
		"": {0, 0, 1},
	} {
		info := ParseInfo("role:master\r\n" + lines + "\r\n")
		if got := [3]int{len(info.Attached), info.Responsive(), info.Hidden}; got != want {
			t.Errorf("%q: got %v, want %v", lines, got, want)
		}
	}
}
