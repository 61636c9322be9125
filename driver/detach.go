package driver

import "context"

// Detacher is a [Store] whose exclusive locks can outlive the process that took them, and be
// continued by another. It sets Guarantees.Detach, and Guarantees.Ends is EndsClock. The
// Entry.ID of an exclusive holder begins with its Claim.ID.
//
// Package lock makes sure, with a second lock, that only one process at a time works under a
// detached lock. Both methods are repeated after Unknown, and write their Answer into c as
// Renew does: Granted, Gone or Unknown. Neither shortens the lock, changes its token, or takes
// a lock that is gone. ctx is a user's: obey it.
type Detacher interface {
	Inspector // a resumed claim is revoked before its Free

	// Detach makes a granted claim last for at least c.TTL from now, whatever becomes of this
	// process, its connections and the Store. c.TTL is within the Guarantees, and a multiple
	// of Traits.TTLStep. Renewals that were sent before may still be under way. Afterwards
	// the claim gets no further Renew. It gets a Free only if Detach was not Granted.
	Detach(ctx context.Context, c *Claim)

	// Resume finds the lock that the claim c.ID took, in any process, and renews it for c.TTL.
	// Only Name, ID and TTL are those of that claim. With Granted, and with Gone and ErrRevoked,
	// it sets c.Data so that Renew, Free and Detach work as on a claim that this Store took.
	// The claim may be dropped at any time without a Free, and Close leaves its lock alone.
	Resume(ctx context.Context, c *Claim)

	// Namespace returns the settings that separate this Store's locks from others on the same
	// servers, such as the prefix. It has no address and no secret. Tickets contain its hash,
	// so it must stay the same in later versions.
	Namespace() string
}
