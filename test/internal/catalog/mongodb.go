package catalog

import (
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	_ "github.com/interlock-go/lock/mongodb" // its schemes
)

func mongoDBSetups() []Setup {
	return []Setup{
		{Name: "mongodb", Page: "mongodb", Extra: true, deploy: func(t testing.TB, o Options) *Deployment { return deployMongoDB(t, o, false) }},
		{Name: "mongodb-replica-set", Page: "mongodb", Extra: true, deploy: func(t testing.TB, o Options) *Deployment { return deployMongoDB(t, o, true) }},
	}
}

// MongoDB is the Admin of MongoDB. Its methods Run and RunOn act as the administrator, and AdminURL
// is for a client. The locks and User are in the database [testserver.MongoDatabase].
type MongoDB struct{ *testserver.MongoDB }

func deployMongoDB(t testing.TB, o Options, replicaSet bool) *Deployment {
	db := testserver.NeedMongoDB(t, testserver.MongoDBOptions{
		ReplicaSet: replicaSet, NoLogin: o.NoLogin, TLS: o.TLS, Stock: !o.Tuned, Route: o.Route, Cuttable: o.Cuttable, Args: o.Settings,
	})
	url := db.URL("")
	if !o.NoLogin {
		url = db.Deploy(t, PagePath("mongodb"), User, Password)
	}
	return &Deployment{URL: url, FencedURL: url, Certs: db.Certs(), Servers: servers(db.Members), Admin: &MongoDB{db}}
}
