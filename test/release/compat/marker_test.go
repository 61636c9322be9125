//go:build compat

package compat

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// etcdMarker has each version write the cluster's marker, which the other must leave as it is: a
// Locker takes a server with another marker for a foreign one.
func etcdMarker(t *testing.T, s server, old, current build) string {
	client, err := clientv3.NewFromURL(s.address)
	must(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, order := range [][]build{{old, current}, {current, old}} {
		prefix := order[0].name
		var markers []string
		for _, b := range order {
			p := b.open(t, "etcd://"+s.address+"?prefix="+prefix)
			must(t, errors.Join(p.do("acquire", newName()), p.do("release"), p.do("close")))
			left, err := client.Get(ctx, prefix, clientv3.WithPrefix())
			must(t, err)
			if len(left.Kvs) != 1 {
				t.Fatalf("%s has left %v, want only the marker", b.name, left.Kvs)
			}
			markers = append(markers, fmt.Sprint(left.Kvs[0]))
		}
		if markers[0] != markers[1] {
			t.Errorf("%s has changed the marker %s to %s", order[1].name, markers[0], markers[1])
		}
	}
	return "ok"
}
