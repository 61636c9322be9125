package benchmarks

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// etcdQueue writes a key, waits for the deletion of the one before it on a watch that is
// already open, and reads its own key to confirm. It serves one caller and one name.
var etcdQueue = contestant{name: "bare: a queue", open: func(ctx context.Context, addr string, o options) (client, error) {
	c, err := openEtcdBare(ctx, addr, o)
	if err != nil {
		return nil, err
	}
	bare := c.(*etcdBareClient)
	deletes := bare.c.Watch(ctx, queuePrefix, clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithCreatedNotify())
	created := <-deletes
	return etcdQueueClient{bare, deletes}, created.Err()
}}

const queuePrefix = "queue/"

type etcdQueueClient struct {
	*etcdBareClient
	deletes clientv3.WatchChan
}

func (c etcdQueueClient) acquire(ctx context.Context, _ string) (hold, error) {
	key := fmt.Sprintf("%s%x", queuePrefix, c.lease)
	res, err := c.c.Txn(ctx).Then(clientv3.OpGet(queuePrefix, clientv3.WithLastCreate()...), clientv3.OpPut(key, "", clientv3.WithLease(c.lease))).Commit()
	if err != nil {
		return nil, err
	}
	h := &etcdBareHold{c.c, key}
	before := res.Responses[0].GetResponseRange().Kvs
	for len(before) > 0 {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case batch, ok := <-c.deletes:
			if !ok {
				return nil, errors.New("the watch has ended")
			}
			for _, e := range batch.Events {
				if e.Kv.ModRevision > res.Header.Revision && string(e.Kv.Key) == string(before[0].Key) {
					_, err := c.c.Get(ctx, key)
					return h, err
				}
			}
		}
	}
	return h, nil
}
