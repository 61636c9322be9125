package etcd

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Watcher = (*store)(nil)

var errWatchEnded = fmt.Errorf("%w: the watch stream failed", driver.ErrUnavailable)

// Watch implements [driver.Watcher]. It reports each change in the name's queue, over the
// stream of the waiters.
func (st *store) Watch(ctx context.Context, name string, changed func()) error {
	s := st.watches.stream(st)
	if s == nil {
		return errWatchEnded
	}
	watchCtx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var open atomic.Bool
	if s.open.Load() {
		defer st.watches.opensWithin(st.watches.timeout(st), s, &open).Stop()
	}
	var err error
	queue := st.queueOf(name)
	for res := range s.watcher.Watch(watchCtx, queue, clientv3.WithRange(queueEnd(queue)), clientv3.WithCreatedNotify()) {
		if err = res.Err(); err != nil {
			break
		}
		if err = st.guard.checkHeader(&pb.ResponseHeader{ClusterId: res.Header.GetClusterId()}); err != nil {
			break
		}
		open.Store(true)
		changed()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	st.watches.fail(s)
	return classifyError(cmp.Or(err, errWatchEnded))
}
