package benchmarks

import (
	"context"
	"slices"

	"github.com/go-zookeeper/zk"
)

// zkQueue makes a node, lists the queue, and waits for the deletion of the node before its own.
// It does not read the queue again, so no waiter may give up.
var zkQueue = contestant{name: "bare: a queue", open: func(_ context.Context, addr string, o options) (client, error) {
	c, err := newZK(addr, o)
	return zkQueueClient{zkBareClient{c}}, err
}}

type zkQueueClient struct{ zkBareClient }

func (c zkQueueClient) prepare(_ context.Context, name string) error {
	_, err := c.c.Create("/"+name, nil, 0, openToAll)
	return err
}

func (c zkQueueClient) acquire(ctx context.Context, name string) (hold, error) {
	parent := "/" + name
	path, err := c.c.Create(parent+"/n-", nil, zk.FlagEphemeral|zk.FlagSequence, openToAll)
	if err != nil {
		return nil, err
	}
	h := zkBareHold{c.c, path}
	queue, _, err := c.c.Children(parent)
	slices.Sort(queue)
	place := slices.Index(queue, path[len(parent)+1:])
	if err != nil || place == 0 {
		return h, err
	}
	exists, _, deleted, err := c.c.ExistsW(parent + "/" + queue[place-1])
	if err != nil || !exists {
		return h, err
	}
	select {
	case event := <-deleted:
		return h, event.Err
	case <-ctx.Done():
		return h, ctx.Err()
	}
}
