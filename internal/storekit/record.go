package storekit

import (
	"fmt"
	"strconv"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// ParseRecord reads the decimal number that a [driver.Recorder] has stored. place names where
// it is stored, for the error.
func ParseRecord(data, place string) (int64, error) {
	millis, err := strconv.ParseInt(data, 10, 64)
	if err != nil || millis < 1 || millis > driver.MaxRecord {
		return 0, fmt.Errorf("%w: malformed record in %s; remove it with interlock forget", lock.ErrRefused, place)
	}
	return millis, nil
}
