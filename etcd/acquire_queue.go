package etcd

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/internal/storekit/slot"
)

// How many keys a claim reads from each end of its queue.
const (
	endKeys = 10
	allKeys = 0 // for a shared lock or a slot, or if other programs have many keys there
)

// view is the state of a queue as a transaction read it.
type view struct {
	own         *mvccpb.KeyValue   // the claim's key; nil if it does not exist
	epochs      [2]int64           // the revisions of the epoch keys of lock and wait
	first, last *mvccpb.KeyValue   // among the claims before own
	before      []*mvccpb.KeyValue // the claims before own that were read, in order
	keys        int64              // the number of keys in the queue's range
	truncated   bool               // claims before own may exist that were not read
}

// reads returns the operations whose answers make a view.
func (cs *claimState) reads(st *store) []clientv3.Op {
	queue := func(order clientv3.SortOrder) clientv3.Op {
		return clientv3.OpGet(cs.queue, clientv3.WithRange(queueEnd(cs.queue)),
			clientv3.WithSort(clientv3.SortByCreateRevision, order),
			clientv3.WithLimit(cs.readLimit), clientv3.WithMaxCreateRev(max(cs.rev-1, 0)))
	}
	wait := cs.lock
	if cs.wait != nil {
		wait = cs.wait
	}
	tail := clientv3.OpGet(cs.key, clientv3.WithCountOnly()) // a placeholder: the ascending read returns all keys
	if cs.readLimit != allKeys {
		tail = queue(clientv3.SortDescend)
	}
	return []clientv3.Op{
		clientv3.OpGet(cs.key), clientv3.OpGet(st.epochKey(cs.lock.id)), clientv3.OpGet(st.epochKey(wait.id)),
		queue(clientv3.SortAscend), tail,
	}
}

// viewOf parses the answers to the operations of reads, which are the last in res.
func viewOf(res *pb.TxnResponse) view {
	var reads [5]*pb.RangeResponse
	for i := range reads {
		reads[i] = res.Responses[len(res.Responses)-len(reads)+i].GetResponseRange()
	}
	var v view
	if kvs := reads[0].Kvs; len(kvs) > 0 {
		v.own = kvs[0]
	}
	for i := range v.epochs {
		if kvs := reads[1+i].Kvs; len(kvs) > 0 {
			v.epochs[i] = kvs[0].ModRevision
		}
	}
	head := reads[3] // the oldest keys, in ascending order
	tail := reads[4] // the newest keys, in descending order
	before := func(kv *mvccpb.KeyValue) bool {
		older := v.own == nil || kv.CreateRevision < v.own.CreateRevision
		return isClaim(kv) && older
	}
	for _, kv := range head.Kvs {
		if before(kv) {
			v.before = append(v.before, kv)
		}
	}
	if len(v.before) > 0 {
		v.first = v.before[0]
		if !head.More {
			v.last = v.before[len(v.before)-1]
		}
	}
	if i := slices.IndexFunc(tail.Kvs, before); i >= 0 {
		v.last = tail.Kvs[i]
	}
	if v.first == nil {
		v.first = v.last
	}
	v.keys = head.Count
	v.truncated = v.last == nil && tail.More
	return v
}

// fits reports whether the claim may hold the lock beside all earlier claims. Their number must
// not exceed the Others of this claim or of any earlier claim. Once a claim fits it always does,
// since new claims queue behind it.
//
// If the claim does not fit, ahead is the key to watch. An exclusive claim watches the preceding
// claim. A shared lock or slot watches the last exclusive claim before it, or else the whole queue.
func (cs *claimState) fits(v view) (fits bool, ahead string) {
	if cs.others == 0 {
		if v.last == nil {
			return true, ""
		}
		return false, string(v.last.Key)
	}
	room := cs.others
	ahead = cs.queue
	for _, kv := range v.before {
		others := othersOf(kv.Value)
		room = min(room, others)
		if others == 0 {
			ahead = string(kv.Key)
		}
	}
	return len(v.before) <= room, ahead
}

// chooseSlot reports whether another claim's key contains the same slot number. If so, or if the
// claim has not written a number yet, it sets cs.slot to a free number.
func (cs *claimState) chooseSlot(queue []*mvccpb.KeyValue) (conflict bool) {
	taken := slot.Taken{}
	turn := 0 // how many earlier claims are choosing a number at the same time
	for _, kv := range queue {
		if !isClaim(kv) || string(kv.Key) == cs.key {
			continue
		}
		known := len(taken)
		addSlot(taken, kv.Value)
		choosing := len(taken) == known // the key contains no number, or a duplicate
		if choosing && kv.CreateRevision < cs.rev {
			turn++
		}
	}
	conflict = taken[cs.slot]
	if conflict || cs.attachRev == 0 {
		cs.slot = taken.Free(cs.others+1, turn)
	}
	return conflict
}
