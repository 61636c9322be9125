package mongodb

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// TestConformance_Extra runs on a replica set of three, with the role of the manual. A client behind
// a proxy is connected directly to the primary, since it would else find the members' own addresses.
func TestConformance_Extra(t *testing.T) {
	var db *testserver.MongoDB
	hosts := regexp.MustCompile(`@[^/]*/shop\?replicaSet=\w+`)
	conformance.Run(t, conformance.Subject{
		Start: func(context.Context) (*conformance.Server, error) {
			db = testserver.NeedMongoDB(t, testserver.MongoDBOptions{ReplicaSet: true})
			locks := connectTo(t, db.AdminURL()).Database(testserver.MongoDatabase).Collection(defaultCollection)
			return &conformance.Server{
				URL:   db.Deploy(t, manual, "app", "s3cret"),
				Pause: db.Pause, Resume: db.Resume, Kill: db.Kill, Restart: db.Restart,
				Login: func(ctx context.Context, user, password string) error {
					_, err := db.Run(ctx, testserver.MongoDatabase, fmt.Sprintf(`{"createUser": %q, "pwd": %q, "roles": ["interlock"]}`, user, password))
					if err != nil {
						_, err = db.Run(ctx, testserver.MongoDatabase, fmt.Sprintf(`{"updateUser": %q, "pwd": %q}`, user, password))
					}
					return err
				},
				Steal: func(ctx context.Context, name string) error {
					_, err := locks.DeleteOne(ctx, idOf(name))
					return err
				},
				Residue: func(ctx context.Context, name string) ([]string, error) {
					var document struct{ Record string }
					if err := locks.FindOne(ctx, idOf(name)).Decode(&document); err != nil && !errors.Is(err, mongo.ErrNoDocuments) {
						return nil, err
					}
					return expect.LiveEntries(document.Record)
				},
			}, nil
		},
		WithAddr: func(url, addr string) (string, error) {
			return hosts.ReplaceAllLiteralString(url, "@"+addr+"/shop?directConnection=true"), nil
		},
		ServerAddr: func(string) (string, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			primary, err := db.Primary(ctx)
			if err != nil {
				return "", err
			}
			return primary.Addr(), nil
		},
		SmallestPool: func(url string) string { return url + "&maxPoolSize=1" },
		Maintenance:  true,
	})
}

func idOf(name string) bson.M { return bson.M{"_id": lease.Key("", name)} }
