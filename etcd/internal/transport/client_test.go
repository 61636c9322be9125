package transport

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// member is a server whose cluster has that marker. All have the same cluster ID.
type member struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	marker      string
	reads, txns atomic.Int32
}

const memberTerm = 7

func header() *pb.ResponseHeader { return &pb.ResponseHeader{ClusterId: 1, RaftTerm: memberTerm} }

func (m *member) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	m.reads.Add(1)
	return &pb.RangeResponse{Header: header(), Kvs: []*mvccpb.KeyValue{{Value: []byte(m.marker)}}}, nil
}

func (m *member) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	m.txns.Add(1)
	return &pb.TxnResponse{Header: header(), Succeeded: true}, nil
}

// LeaseKeepAlive takes a lease's ID for its TTL.
func (*member) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		stream.Send(&pb.LeaseKeepAliveResponse{Header: header(), ID: req.ID, TTL: req.ID})
	}
}

func serve(t *testing.T, kv pb.KVServer) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	server := grpc.NewServer()
	pb.RegisterKVServer(server, kv)
	if leases, ok := kv.(pb.LeaseServer); ok {
		pb.RegisterLeaseServer(server, leases)
	}
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func dial(t *testing.T, endpoints ...string) *Client {
	t.Helper()
	c, err := Dial(expect.Context(t), clientv3.Config{Endpoints: endpoints}, "p/")
	expect.OK(t, err)
	t.Cleanup(func() { expect.OK(t, c.Close()) })
	return c
}

func TestCommit_OneEndpointIsForeign_SkipsIt(t *testing.T) {
	t.Parallel()
	ours, foreign := &member{marker: "ours"}, &member{marker: "foreign"}
	c := dial(t, serve(t, foreign), serve(t, ours), serve(t, ours))
	expect.Within(t, 20*time.Second, "an attempt to connect to the foreign server after Dial", func() bool { return foreign.reads.Load() > 2 })
	for range 9 {
		_, err := c.Commit(expect.Context(t), new(Request), Txn{})
		expect.OK(t, err)
	}
	if ours.txns.Load() < 9 || foreign.txns.Load() > 0 {
		t.Errorf("our cluster got %d of 9 transactions, the foreign one %d", ours.txns.Load(), foreign.txns.Load())
	}
}

func TestDial_NoClusterHasAMajority_Fails(t *testing.T) {
	t.Parallel()
	config := clientv3.Config{Endpoints: []string{serve(t, &member{marker: "a"}), serve(t, &member{marker: "b"}), serve(t, &member{marker: "c"})}}
	if _, err := Dial(expect.Context(t), config, "p/"); !errors.Is(err, clusterpin.ErrMixed) {
		t.Errorf("got %v, want ErrMixed", err)
	}
}

func TestDial_RequestsAndStreams_UseOnlyVerifiedConnections(t *testing.T) {
	t.Parallel()
	c := dial(t, serve(t, &member{marker: "ours"}))
	_, err := c.Commit(expect.Context(t), new(Request), Txn{})
	expect.OK(t, err)
	_, err = c.KeepAlive(expect.Context(t), 10, 10*time.Second)
	expect.OK(t, err)
	if state := c.client.ActiveConnection().GetState(); state != connectivity.Idle {
		t.Errorf("the client's own connection is %v, want it idle", state)
	}
}

func TestDial_IPv6Zone_Connects(t *testing.T) {
	t.Parallel()
	_, port, err := net.SplitHostPort(serve(t, &member{marker: "ours"}))
	expect.OK(t, err)
	endpoint := "[::ffff:127.0.0.1%lo]:" + port // needs no IPv6 on the machine
	if got := dial(t, endpoint).endpoints(); !slices.Equal(got, []string{endpoint}) {
		t.Errorf("the endpoints are %q, want %q", got, endpoint)
	}
}

func TestKeepAlive_CountsOnlyWithTheFullTTL(t *testing.T) {
	t.Parallel()
	c := dial(t, serve(t, &member{marker: "ours"}))
	for answer, want := range map[clientv3.LeaseID]error{10: nil, 9: errNotRenewed, 0: rpctypes.ErrLeaseNotFound} {
		before := driver.Now()
		ka, err := c.KeepAlive(expect.Context(t), answer, 10*time.Second)
		if !errors.Is(err, want) {
			t.Errorf("a TTL of %d s: got %v, want %v", answer, err, want)
		}
		if err == nil && (ka.Term != memberTerm || c.Term() != memberTerm || ka.Sent.Sub(before) < 0) {
			t.Errorf("got %+v, and the Client's term is %d", ka, c.Term())
		}
	}
}

// A request that fails on a connection that has been replaced is sent again.
func TestRequestSurvivesReconnect(t *testing.T) {
	t.Parallel()
	c := dial(t, serve(t, &member{marker: "ours"}))
	var sent atomic.Int32
	_, err := c.hedge(t.Context(), &Request{minDelay: time.Hour}, func(context.Context) (bool, error) {
		if sent.Add(1) > 2 {
			return true, nil
		}
		if err := c.connector.connect(t.Context(), c.connector.routes[0]); err != nil {
			return false, err
		}
		return false, status.Error(codes.Unavailable, "connection reset by peer")
	})
	expect.OK(t, err)
}

// emulatedKV answers reads with a revision alone.
type emulatedKV struct{ pb.UnimplementedKVServer }

func (*emulatedKV) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 1}}, nil
}

func TestServerWithoutRaftIsRefused(t *testing.T) {
	t.Parallel()
	config := clientv3.Config{Endpoints: []string{serve(t, new(emulatedKV))}}
	if _, err := Dial(expect.Context(t), config, "p/"); !errors.Is(err, errNoRaftTerm) {
		t.Errorf("got %v, want %v", err, errNoRaftTerm)
	}
}
