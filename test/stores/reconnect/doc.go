// Package reconnect tests, on real servers, how a Locker opens and replaces its connections, and when a
// failed one makes it give up.
package reconnect
