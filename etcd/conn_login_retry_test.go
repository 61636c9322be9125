package etcd

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// changedPassword accepts one login and one read. It then needs 4 s to refuse each login.
type changedPassword struct {
	pb.UnimplementedAuthServer
	pb.UnimplementedKVServer
	logins, reads atomic.Int32
}

func (s *changedPassword) Authenticate(ctx context.Context, _ *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if s.logins.Add(1) == 1 {
		return &pb.AuthenticateResponse{Token: "token"}, nil
	}
	pause(ctx, 4*time.Second)
	return nil, rpctypes.ErrGRPCAuthFailed
}

func (s *changedPassword) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	if metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC) == nil {
		return nil, rpctypes.ErrGRPCUserEmpty
	}
	if s.reads.Add(1) == 1 {
		return new(pb.RangeResponse), nil
	}
	return nil, rpctypes.ErrGRPCInvalidAuthToken
}

func (*changedPassword) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return new(pb.TxnResponse), nil
}

func TestInspect_SlowLogin_NewConnectionsAddNone(t *testing.T) {
	expect.Slow(t)
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server, member := grpc.NewServer(), new(changedPassword)
	pb.RegisterAuthServer(server, member)
	pb.RegisterKVServer(server, member)
	go server.Serve(listener)
	defer server.Stop()
	l, err := lock.Open(contract.WithReadOnly(t.Context()), "etcd://app:secret@"+listener.Addr().String())
	must(t, err)
	defer l.Close()
	if _, err := lock.Inspect(expect.Context(t), l, "n"); !errors.Is(err, lock.ErrRefused) || member.logins.Load() > 2 {
		t.Errorf("%v after %d logins, want ErrRefused after Open's and one other", err, member.logins.Load())
	}
}
