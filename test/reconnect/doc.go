// Package reconnect tests, on real servers, when a failed connection makes a Locker give up.
package reconnect
