package driver

import "context"

// Watcher is a [Store] whose server reports changes of a lock. It sets Guarantees.Watch, and
// is an [Inspector] too. For other stores, leader.Watch polls.
type Watcher interface {
	// Watch calls changed once the watch is in place, and from then on whenever the holders
	// of the lock may have changed. Several changes may share a call. A lock that expires
	// need not be reported, since the caller also polls slowly. changed does not block.
	//
	// Watch changes nothing at the store. It returns when ctx ends, or with an error when it
	// may have missed a change. It is then called again, after a pause.
	Watch(ctx context.Context, name string, changed func()) error
}
