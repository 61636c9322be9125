package sqltest

import (
	"context"
	"errors"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/mongodb/mongofence"
)

func TestMongoDB_SharedChecks_Extra(t *testing.T) {
	server := testserver.NeedMongoDB(t, testserver.MongoDBOptions{ReplicaSet: true, NoLogin: true})
	client, err := mongo.Connect(options.Client().ApplyURI(server.URL("")))
	must(t, err)
	t.Cleanup(func() { _ = client.Disconnect(t.Context()) })
	for name, write := range map[string]func(context.Context, *mongo.Database, string, lock.Token, func(context.Context) error) error{
		"Write": mongofence.Write, "Check": writeInOwnMongoTransaction,
	} {
		t.Run(name, func(t *testing.T) {
			ctx, db := expect.Context(t), client.Database(name)
			compareTokens(t, func(ctx context.Context, resource string, token lock.Token) error {
				return write(ctx, db, resource, token, func(context.Context) error { return nil })
			}, func(ctx context.Context, resource string, token lock.Token) error {
				return mongofence.Raise(ctx, db, resource, token)
			})

			// Each sale is a new document with what is left, so only the fence makes two conflict.
			sales := db.Collection("sales")
			_, err := sales.InsertOne(ctx, bson.M{"left": 1000})
			must(t, err)
			left := func(ctx context.Context) (int, error) {
				var last struct{ Left int }
				err := sales.FindOne(ctx, bson.M{}, options.FindOne().SetSort(bson.M{"left": 1})).Decode(&last)
				return last.Left, err
			}
			sell := func(token lock.Token, pause func()) error {
				return write(ctx, db, "a", token, func(ctx context.Context) error {
					n, err := left(ctx)
					if err != nil {
						return err
					}
					pause()
					_, err = sales.InsertOne(ctx, bson.M{"left": n - 1})
					return err
				})
			}
			must(t, mongofence.Raise(ctx, db, "a", 6))
			if err := sell(5, func() {}); !errors.Is(err, fence.ErrStale) {
				t.Errorf("a write of 5 after 6 was raised: %v", err)
			}
			raceHolders(t, 1<<62, func(t *testing.T) int { // a float64 cannot tell these tokens apart
				n, err := left(ctx)
				must(t, err)
				return n
			}, sell)
		})
	}
}

func writeInOwnMongoTransaction(ctx context.Context, db *mongo.Database, resource string, token lock.Token, write func(context.Context) error) error {
	return db.Client().UseSession(ctx, func(ctx context.Context) error {
		_, err := mongo.SessionFromContext(ctx).WithTransaction(ctx, func(ctx context.Context) (any, error) {
			if err := mongofence.Check(ctx, db, resource, token); err != nil {
				return nil, err
			}
			return nil, write(ctx)
		})
		return err
	})
}
