package benchmarks

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	mongooptions "go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/interlock-go/lock/test/internal/catalog"
)

var (
	mongoBare = contestant{name: "bare: two conditional writes", endless: true, open: openMongoBare}

	mongoRows         = []contestant{mongoBare, interlockURL}
	mongoPairTable    = &table{name: "MongoDBPair", columns: pairTableColumns(mongoBare), rows: mongoRows}
	mongoCallersTable = &table{name: "MongoDBCallers", columns: callersColumns(mongoBare), rows: mongoRows}
)

func BenchmarkMongoDB(b *testing.B) {
	runWorkloads(b, mongoServer(b),
		pair(mongoPairTable, 4*pairSlice),
		callers(mongoCallersTable, 32, long),
	)
}

func mongoServer(b *testing.B) string {
	return catalog.Named("mongodb").Deploy(b, catalog.Options{}).URL
}

// mongoBareClient writes with Interlock's write concern. It cannot wait.
type mongoBareClient struct{ c *mongo.Collection }

type mongoBareHold struct {
	c          *mongo.Collection
	id, holder string
}

func openMongoBare(_ context.Context, rawURL string, _ options) (client, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, err
	}
	c, err := mongo.Connect(mongooptions.Client().ApplyURI(rawURL).
		SetWriteConcern(&writeconcern.WriteConcern{W: 1, Journal: new(true)}))
	if err != nil {
		return nil, err
	}
	// The user has rights on no other collection.
	return mongoBareClient{c.Database(strings.Trim(u.Path, "/")).Collection("interlock_lease")}, nil
}

// acquire fails with a duplicate key if the lock is held.
func (c mongoBareClient) acquire(ctx context.Context, name string) (hold, error) {
	h := mongoBareHold{c.c, "bare/" + name, rand.Text()}
	_, err := c.c.UpdateOne(ctx, bson.M{"_id": h.id, "holder": ""}, bson.M{"$set": bson.M{"holder": h.holder}},
		mongooptions.UpdateOne().SetUpsert(true))
	return h, err
}

func (h mongoBareHold) Release(ctx context.Context) error {
	result, err := h.c.UpdateOne(ctx, bson.M{"_id": h.id, "holder": h.holder}, bson.M{"$set": bson.M{"holder": ""}})
	if err == nil && result.ModifiedCount != 1 {
		err = fmt.Errorf("%s was not held", h.id)
	}
	return err
}

func (c mongoBareClient) close() error {
	return c.c.Database().Client().Disconnect(context.Background())
}
