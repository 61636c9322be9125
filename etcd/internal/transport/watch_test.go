package transport

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// expiringLogin accepts the first two watches of a stream, and refuses the others.
type expiringLogin struct{ pb.UnimplementedWatchServer }

func (*expiringLogin) Watch(stream pb.Watch_WatchServer) error {
	for id := int64(0); ; id++ {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if req.GetCreateRequest() == nil {
			continue
		}
		res := &pb.WatchResponse{Header: new(pb.ResponseHeader), Created: true, WatchId: id}
		if id >= 2 {
			res.WatchId, res.Canceled, res.CancelReason = -1, true, "etcdserver: invalid auth token"
		}
		if err := stream.Send(res); err != nil {
			return err
		}
	}
}

func TestClose_StreamEndsWhileAWatchIsRefused_Returns(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	server := grpc.NewServer()
	pb.RegisterWatchServer(server, new(expiringLogin))
	go server.Serve(listener)
	defer server.Stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{listener.Addr().String()}, Logger: zap.NewNop()})
	expect.OK(t, err)
	defer client.Close()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for round := range 50 {
				c := newClient(client, "p/")
				err := await.Err(ctx, func() error {
					for range 6 {
						c.WatchDelete(Range{Key: "p/a"}, 0)
					}
					_ = c.WatchChanges(ctx, Range{Key: "p/a", End: "p/b"}, func() {}) // it ends with the stream
					return c.Close()
				})
				if err != nil {
					t.Errorf("round %d: %v", round, err)
					return
				}
			}
		})
	}
	wg.Wait()
}
