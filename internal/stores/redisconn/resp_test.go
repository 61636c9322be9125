package redisconn

import (
	"slices"
	"testing"
)

func TestScan_AnySplit_CountsOnlyWholeMessages(t *testing.T) {
	messages := []string{
		"+OK\r\n", "-ERR a-b\r\n", ":-12\r\n", "$-1\r\n", "*-1\r\n", "*0\r\n", "$0\r\n\r\n", "$10\r\n+OK\r\n+OK\r\n\r\n",
		"*3\r\n*2\r\n:1\r\n$1\r\n*\r\n*0\r\n-ERR\r\n",
	}
	for size := 1; size < 40; size++ {
		var r respCounter
		for i, message := range messages {
			for part := range slices.Chunk([]byte(message), size) {
				if r.messages != i {
					t.Fatalf("%q in parts of %d was counted before its end", message, size)
				}
				r.scan(part)
			}
			if r.messages != i+1 || !r.isWhole() {
				t.Fatalf("after %q in parts of %d: %+v", message, size, r)
			}
		}
		r.scan([]byte("%0\r\n"))
		if r.isWhole() {
			t.Fatal("RESP3 was counted")
		}
	}
}
