package lease

import (
	"strings"
	"testing"
)

func TestKey_DifferentLocksAndJobsNeverShareOne(t *testing.T) {
	config, long, seen := Config{MaxKeyLen: 80}, strings.Repeat("n", 200), map[string]bool{}
	for _, prefix := range []string{"", "a", "a/b", "a~success"} {
		for _, name := range []string{"c", "C", "b/c", "success/c", " ", "%20", long + "a", long + "b"} {
			for _, key := range []string{Key(prefix, name), SuccessKey(prefix, name)} {
				stored := config.storedKey(key)
				if seen[stored] || len(stored) > config.MaxKeyLen {
					t.Errorf("prefix %q and name %q: the key %s is in use or too long", prefix, name, stored)
				}
				seen[stored] = true
			}
		}
	}
}
