package mongodb

import (
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/interlock-go/lock"
)

// The write concerns.
var (
	unconfirmed       = encode(bson.M{"w": 1})
	journaled         = encode(bson.M{"w": 1, "j": true})
	journaledMajority = encode(bson.M{"w": "majority", "j": true})
)

var errConverted = fmt.Errorf("%w: the server is no longer standalone, and no majority has confirmed the write", lock.ErrUnavailable)

// durableConcern returns the write concern that survives a crash and an election. A standalone server
// accepts "majority", but then answers before it has flushed its journal, even with j set.
func (c *collection) durableConcern() (concern bson.Raw, assumesStandalone bool) {
	if c.server.isReplicated() || c.converted.Load() {
		return journaledMajority, false
	}
	return journaled, true
}

// isFromReplicatedServer reports whether a member of a replica set, or mongos, has answered an update.
func isFromReplicatedServer(reply bson.Raw) bool {
	return !reply.Lookup("electionId").IsZero() || !reply.Lookup("operationTime").IsZero()
}
