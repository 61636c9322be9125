package expect

import (
	"flag"
	"strings"
)

// LongTestsByName leaves out the tests whose names end in _Long, unless go test has -run. So a plain
// "go test" ends within its timeout. TestMain calls it just before m.Run.
func LongTestsByName() {
	flag.Parse()
	if flag.Lookup("test.run").Value.String() == "" {
		skip := flag.Lookup("test.skip").Value
		_ = skip.Set(strings.TrimPrefix(skip.String()+"|_Long$", "|")) // a string flag takes any value
	}
}
