package driver

import "context"

// Recorder is a [Store] that keeps, for package once, one number for each name: the latest
// scheduled time of a job that succeeded, in Unix milliseconds. It sets Guarantees.Records.
//
// A record is independent of the lock of the same name. It has no time to live, survives
// the faults in Guarantees.Survives, and is not shown by an [Inspector]. The methods may be
// called from many goroutines at once, and are repeated after ErrUnavailable. ctx is a
// user's: obey it.
type Recorder interface {
	// ReadRecord returns the record, or 0 if there is none. The result reflects every
	// RaiseRecord and RemoveRecord that returned nil before the call, in any process. It
	// changes nothing. Data that is not a record is an error, never 0.
	ReadRecord(ctx context.Context, name string) (int64, error)

	// RaiseRecord sets the record to millis, unless it is greater already, in one atomic
	// step. millis is between 1 and MaxRecord. The result is nil only once the record is
	// as durable as the store's locks.
	RaiseRecord(ctx context.Context, name string, millis int64) error

	// RemoveRecord removes the record, even a malformed one. It returns nil if there is none.
	RemoveRecord(ctx context.Context, name string) error
}

// MaxRecord is the greatest value of a [Recorder]'s record: the end of the year 9999.
const MaxRecord = 253_402_300_799_999
