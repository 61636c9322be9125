package etcd

import (
	"context"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/storekit"
)

var _ driver.Recorder = (*store)(nil)

// ReadRecord implements [driver.Recorder].
func (st *store) ReadRecord(ctx context.Context, name string) (int64, error) {
	kv, err := st.readSuccess(ctx, name)
	if err != nil {
		return 0, err
	}
	return parseSuccess(kv)
}

// RaiseRecord implements [driver.Recorder].
func (st *store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	for {
		kv, err := st.readSuccess(ctx, name)
		if err != nil {
			return err
		}
		if last, err := parseSuccess(kv); err != nil || last >= millis {
			return err
		}
		res, err := st.txn(ctx, new(transport.Request), ifUnchanged(kv, clientv3.OpPut(string(kv.Key), strconv.FormatInt(millis, 10))))
		if err != nil || res.parts[0].Succeeded {
			return transport.ClassifyError(err)
		}
	}
}

// RemoveRecord implements [driver.Recorder]. The deletion is conditional, so that a late copy
// of it cannot remove a later record.
func (st *store) RemoveRecord(ctx context.Context, name string) error {
	for {
		kv, err := st.readSuccess(ctx, name)
		if err != nil || kv.ModRevision == 0 {
			return err
		}
		res, err := st.txn(ctx, new(transport.Request), ifUnchanged(kv, clientv3.OpDelete(string(kv.Key))))
		if err != nil || res.parts[0].Succeeded {
			return transport.ClassifyError(err)
		}
	}
}

// readSuccess reads the key of a job's record linearizably. A missing key has the revision 0.
func (st *store) readSuccess(ctx context.Context, name string) (*mvccpb.KeyValue, error) {
	key := st.successKey(name)
	res, err := st.client.Get(clientv3.WithRequireLeader(ctx), key)
	if err != nil {
		return nil, transport.ClassifyError(err)
	}
	if len(res.Kvs) == 0 {
		return &mvccpb.KeyValue{Key: []byte(key)}, nil
	}
	return res.Kvs[0], nil
}

func parseSuccess(kv *mvccpb.KeyValue) (int64, error) {
	if kv.ModRevision == 0 {
		return 0, nil
	}
	return storekit.ParseRecord(string(kv.Value), "the key "+string(kv.Key))
}
