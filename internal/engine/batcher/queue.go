package batcher

// queue is a FIFO of requests, in which every operation takes amortized constant time for
// each request that it returns.
//
// Unless the store sets Traits.SameName, a batch contains at most one request for each name. Mutual
// exclusion on etcd rests on this rule: a batch is one transaction there, which checks all conditions
// before it writes, so two claims of one name would both find the lock free. Separate calls for one
// name may overlap, and an inline call contains only one claim.
//
// push and fill enforce the rule. Only the first request of each name is in the list. Later requests
// are chained to it by nextOfName, and join the list one at a time.
type queue struct {
	sameName   bool // a batch may repeat a name: every request is in the list
	head, tail *Request
	lastOfName map[string]*Request
	len        int // without removed requests
}

func (q *queue) push(r *Request) {
	r.queued = true
	r.nextOfName = nil
	q.len++
	if !q.sameName {
		if q.lastOfName == nil {
			q.lastOfName = make(map[string]*Request)
		}
		last := q.lastOfName[r.Claim.Name]
		q.lastOfName[r.Claim.Name] = r
		if last != nil {
			last.nextOfName = r
			return
		}
	}
	q.link(r)
}

// link appends r to the list.
func (q *queue) link(r *Request) {
	if q.head == nil {
		q.head = r
	} else {
		q.tail.next = r
	}
	q.tail = r
}

// remove makes fill skip r, which must not be pushed again.
func (q *queue) remove(r *Request) {
	r.queued = false
	q.len--
	if q.len == 0 {
		*q = queue{sameName: q.sameName}
	}
}

// fill moves requests into batch, up to its capacity. batch may contain requests of another queue.
func (q *queue) fill(batch []*Request) []*Request {
	if q.len == 0 || len(batch) == cap(batch) {
		return batch
	}
	taken := q.conflictingNames(batch)
	last := q.tail // requests that join the list during the loop must wait for the next batch
	for done := false; !done && len(batch) < cap(batch); {
		r := q.head
		done = r == last
		q.head = r.next
		r.next = nil
		name := r.Claim.Name
		for r != nil && !r.queued {
			r = r.nextOfName
		}
		if r != nil && !taken[name] {
			batch = append(batch, r)
			q.len--
			r.queued = false
			successor := r.nextOfName
			r.nextOfName = nil // a Handle keeps its request, and must not keep the others
			r = successor
		}
		if r != nil {
			q.link(r)
		} else {
			delete(q.lastOfName, name)
		}
	}
	return batch
}

// conflictingNames returns the names that are both in batch and in q, or nil if names may repeat.
func (q *queue) conflictingNames(batch []*Request) (names map[string]bool) {
	for _, r := range batch {
		if q.lastOfName[r.Claim.Name] != nil {
			if names == nil {
				names = make(map[string]bool)
			}
			names[r.Claim.Name] = true
		}
	}
	return names
}
