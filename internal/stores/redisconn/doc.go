// Package redisconn has what packages redis and redlock need for one Redis server:
// connections, scripts, the keys of a lock, its queue, the messages that wake waiters,
// checks of the server's settings, and explanations of its errors.
//
//	keys := keyspace.Keys(name)                // the keys of a lock
//	redisconn.Send(ctx, client, requests...)   // one round trip
//	sub := redisconn.NewSubscription(…)        // made once; it connects when somebody waits
//	redisconn.Explain(err)                     // an error for Answer.Err
package redisconn
