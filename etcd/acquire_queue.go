package etcd

import (
	"cmp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// readScope says which keys of its queue a claim reads. If they do not decide whether it fits, it
// reads all keys from then on.
type readScope uint8

const (
	bothEnds      readScope = iota // endKeys from each end
	allButReaders                  // and the oldest reader, who may be the holder
	allKeys
)

const endKeys = 10

func scopeOf(others int) readScope {
	switch others {
	case 0:
		return bothEnds
	case driver.Any:
		return allButReaders
	}
	return allKeys
}

// view is the state of a queue as a transaction read it.
type view struct {
	own         *mvccpb.KeyValue   // the claim's key; nil if it does not exist
	epochs      [2]int64           // the revisions of the epoch keys of lock and wait
	first, last *mvccpb.KeyValue   // among the claims before own
	before      []*mvccpb.KeyValue // the claims before own that were read, in order
	keys        int64              // the number of keys in the queue's range
	truncated   bool               // claims before own that were not read may keep it out
}

// reads returns the operations whose answers make a view.
func (cs *claimState) reads(st *store) []clientv3.Op {
	const noLimit = 0
	older := func(from, end string, order clientv3.SortOrder, limit int64) clientv3.Op {
		return clientv3.OpGet(from, clientv3.WithRange(end), clientv3.WithSort(clientv3.SortByCreateRevision, order),
			clientv3.WithLimit(limit), clientv3.WithMaxCreateRev(max(cs.rev-1, 0)))
	}
	var head, tail clientv3.Op
	switch end := queueEnd(cs.queue); cs.scope {
	case bothEnds:
		head = older(cs.queue, end, clientv3.SortAscend, endKeys)
		tail = older(cs.queue, end, clientv3.SortDescend, endKeys)
	case allButReaders:
		head = older(cs.queue, cs.stem(), clientv3.SortAscend, noLimit)
		tail = older(cs.stem(), end, clientv3.SortAscend, 1)
	case allKeys:
		head = older(cs.queue, end, clientv3.SortAscend, noLimit)
		tail = clientv3.OpGet(cs.key, clientv3.WithCountOnly()) // a placeholder
	}
	wait := cs.lock
	if cs.wait != nil {
		wait = cs.wait
	}
	return []clientv3.Op{
		clientv3.OpGet(cs.key), clientv3.OpGet(st.epochKey(cs.lock.id)), clientv3.OpGet(st.epochKey(wait.id)),
		head, tail,
	}
}

// viewOf parses the answers to the operations of reads, which are the last in res.
func (cs *claimState) viewOf(res *pb.TxnResponse) view {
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
	if cs.scope == allButReaders {
		head, v.truncated = mergeReader(head, tail)
		tail = new(pb.RangeResponse)
	}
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
	v.truncated = v.truncated || v.last == nil && tail.More
	return v
}

// mergeReader adds the oldest reader to the other keys of a queue. The remaining readers matter
// only to a slot, which limits the number of holders.
func mergeReader(others, readers *pb.RangeResponse) (all *pb.RangeResponse, truncated bool) {
	all = &pb.RangeResponse{Kvs: slices.Concat(others.Kvs, readers.Kvs), Count: others.Count + readers.Count}
	slices.SortFunc(all.Kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	hasSlot := slices.ContainsFunc(all.Kvs, func(kv *mvccpb.KeyValue) bool { return slot.Is(othersOf(kv.Value)) })
	return all, hasSlot && readers.More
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
	var others slot.Survey
	for _, kv := range queue {
		if isClaim(kv) && string(kv.Key) != cs.key {
			ttl, _, _ := strings.Cut(string(kv.Value), " ")
			others.Add(ttl, kv.CreateRevision < cs.rev)
		}
	}
	conflict = others.Has(cs.slot)
	if conflict || cs.attachRev == 0 {
		cs.slot = others.Choose(cs.others + 1)
	}
	return conflict
}
