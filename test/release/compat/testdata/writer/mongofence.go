package main

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/mongodb/mongofence"
)

func init() {
	addFence("mongofence", func(ctx context.Context, url, resource string, token lock.Token) error {
		client, err := mongo.Connect(options.Client().ApplyURI(url))
		if err != nil {
			return err
		}
		return mongofence.Raise(ctx, client.Database("shop"), resource, token)
	})
}
