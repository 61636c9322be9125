package redis

import (
	"cmp"
	"context"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

var _ driver.Recorder = (*store)(nil)

// ReadRecord implements [driver.Recorder].
func (st *store) ReadRecord(ctx context.Context, name string) (int64, error) {
	return st.sendRecord(ctx, name, false, redisconn.Keys.ReadRecord)
}

// RaiseRecord implements [driver.Recorder].
func (st *store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	_, err := st.sendRecord(ctx, name, true, func(k redisconn.Keys) redisconn.Request {
		return k.RaiseRecord(redisconn.Record{Scheduled: millis})
	})
	return err
}

// RemoveRecord implements [driver.Recorder].
func (st *store) RemoveRecord(ctx context.Context, name string) error {
	_, err := st.sendRecord(ctx, name, true, redisconn.Keys.DeleteRecord)
	return err
}

// sendRecord sends a request for the record of a name, and returns the record. It goes the way
// of the lock's requests, so a write waits for the replicas as a Take does.
func (st *store) sendRecord(ctx context.Context, name string, writes bool, request func(redisconn.Keys) redisconn.Request) (int64, error) {
	if err := st.keyspace.CheckName(name); err != nil {
		return 0, err
	}
	keys := st.keyspace.Keys(name)
	route := &driver.Claim{Op: driver.Free, Name: name, Data: &claimState{keys: keys}}
	if writes {
		route.Op = driver.Take
	}
	millis, err := await.Call(ctx, func() (int64, error) { // a user's client may ignore ctx
		for {
			r := request(keys)
			v := st.send(ctx, []*driver.Claim{route}, []*redisconn.Request{&r})
			record, err := redisconn.ParseRecord(&r)
			err = cmp.Or(err, v.of(route))
			if delay, repeat := st.repeatAfter(route, err); !repeat || !backoff.Sleep(ctx, delay) {
				return record.Scheduled, err
			}
		}
	}, nil)
	return millis, classifyError(err)
}
