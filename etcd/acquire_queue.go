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
	own         *mvccpb.KeyValue
	epochs      [2]int64           // the revisions of the epoch keys of lock and wait
	first, last *mvccpb.KeyValue   // among the claims before own
	before      []*mvccpb.KeyValue // the claims before own that were read, in order
	keys        int64
	cut         bool // claims before own may exist that were not read
}

// reads returns the operations whose answers make a view.
func (cs *claimState) reads(st *store) []clientv3.Op {
	queue := func(order clientv3.SortOrder) clientv3.Op {
		return clientv3.OpGet(cs.queue, clientv3.WithRange(queueEnd(cs.queue)), clientv3.WithSort(clientv3.SortByCreateRevision, order),
			clientv3.WithLimit(cs.readLimit), clientv3.WithMaxCreateRev(max(cs.rev-1, 0)))
	}
	wait := cs.lock
	if cs.wait != nil {
		wait = cs.wait
	}
	tail := clientv3.OpGet(cs.key, clientv3.WithCountOnly()) // a placeholder: the first read has all
	if cs.readLimit != allKeys {
		tail = queue(clientv3.SortDescend)
	}
	return []clientv3.Op{
		clientv3.OpGet(cs.key), clientv3.OpGet(st.epochKey(cs.lock.id)), clientv3.OpGet(st.epochKey(wait.id)),
		queue(clientv3.SortAscend), tail,
	}
}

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
	before := func(kv *mvccpb.KeyValue) bool {
		return isClaim(kv) && (v.own == nil || kv.CreateRevision < v.own.CreateRevision)
	}
	for _, kv := range reads[3].Kvs {
		if before(kv) {
			v.before = append(v.before, kv)
		}
	}
	if len(v.before) > 0 {
		v.first = v.before[0]
		if !reads[3].More {
			v.last = v.before[len(v.before)-1]
		}
	}
	if i := slices.IndexFunc(reads[4].Kvs, before); i >= 0 {
		v.last = reads[4].Kvs[i]
	}
	if v.first == nil {
		v.first = v.last
	}
	v.keys, v.cut = reads[3].Count, v.last == nil && reads[4].More
	return v
}

// fits reports whether the claim may have the lock beside all claims before it: they must
// be no more than it allows, and no more than any of them allows. Once a claim fits it
// always does, since no new claim comes before it. If it does not fit, ahead is the key
// to watch: the last claim, or for a shared lock or slot the last that wants the lock alone, or
// else the whole queue.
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
		if room = min(room, others); others == 0 {
			ahead = string(kv.Key)
		}
	}
	return len(v.before) <= room, ahead
}

// chooseSlot reports whether another claim's key has the same slot number. If so, or if the
// claim has no number yet, it chooses a free one.
func (cs *claimState) chooseSlot(queue []*mvccpb.KeyValue) (met bool) {
	taken, turn := slot.Taken{}, 0
	for _, kv := range queue {
		if !isClaim(kv) || string(kv.Key) == cs.key {
			continue
		}
		known := len(taken)
		if addSlot(taken, kv.Value); len(taken) == known && kv.CreateRevision < cs.rev {
			turn++ // it chooses one at the same time
		}
	}
	if met = taken[cs.slot]; met || cs.got == 0 {
		cs.slot = taken.Free(cs.others+1, turn)
	}
	return met
}
