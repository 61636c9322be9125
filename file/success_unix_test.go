//go:build unix

package file

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// childRecord has the role "use" raise a record to that value, or remove it for 0.
const childRecord = "INTERLOCK_FILE_TEST_RECORD"

// useRecord changes the record of "a", and says what it is then.
func useRecord(s *store, value string) (err error) {
	ctx := context.Background()
	if millis, _ := strconv.ParseInt(value, 10, 64); millis == 0 {
		err = s.RemoveRecord(ctx, "a")
	} else {
		err = s.RaiseRecord(ctx, "a", millis)
	}
	if err != nil {
		return err
	}
	millis, err := s.ReadRecord(ctx, "a")
	fmt.Println(millis)
	return err
}

func TestRecord_UsersShareAStickyDirectory(t *testing.T) {
	needRoot(t)
	t.Parallel()
	dir := open755(t)
	expect.OK(t, os.Chmod(dir, os.ModeSticky|0o777))
	for i, step := range []struct {
		who         account
		value, want string
	}{{alice, "5", "5"}, {bob, "7", "7"}, {alice, "6", "7"}, {bob, "0", "0"}, {bob, "3", "3"}, {alice, "0", "0"}} {
		if said, _ := useAs(t, step.who, 0o277, dir, childRecord+"="+step.value); said != step.want {
			t.Fatalf("step %d: the record is %s, want %s", i, said, step.want)
		}
	}
}
