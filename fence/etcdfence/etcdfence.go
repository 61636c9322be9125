// Package etcdfence makes etcd refuse a writer that has lost its lock. It checks the
// fencing token and carries out your operations in one transaction. The lock may be in any
// store. Package [fence] explains the terms.
//
// While you hold a lock h from [lock.Fenced], raise the token before you read, and then
// write with [Txn]:
//
//	if err := etcdfence.Raise(ctx, client, "sku:42", h.Token()); err != nil {
//		return err
//	}
//	// Read the data and compute value here.
//	_, err := etcdfence.Txn(ctx, client, "sku:42", h.Token(), clientv3.OpPut("stock/42", value))
//
// The error is [fence.ErrStale] if there has been a later holder. A write that does not go
// through Txn is not checked.
//
// Each resource's token is kept in a key under interlock-fence/, or under the prefix given
// to [Prefix]. The etcd user needs the readwrite permission there. The [guide] says what to
// do after each error.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/fencing.md
package etcdfence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/base/fencewrite"
)

const defaultPrefix = "interlock-fence/"

// Fence has this package's functions as methods, for another key prefix. The zero value uses
// interlock-fence/.
type Fence struct{ prefix string }

// Prefix returns a Fence whose keys are prefix followed by the resource. All writers of a
// resource must use the same prefix: tokens under another one do not count.
func Prefix(prefix string) Fence { return Fence{prefix} }

func text(t lock.Token) string { return fmt.Sprintf("%019d", int64(t)) }

// Txn raises the token of a resource and carries out ops, in one transaction. It returns
// the answers to ops. If etcd has seen a greater token, Txn does nothing and returns a
// [*fence.StaleError]. Read the data that ops depend on only after the token was raised,
// by Raise or by a Txn that reads. If no answer comes, the error is [fence.ErrUnconfirmed].
func Txn(ctx context.Context, client *clientv3.Client, resource string, token lock.Token, ops ...clientv3.Op) ([]*clientv3.OpResponse, error) {
	return Fence{}.Txn(ctx, client, resource, token, ops...)
}

// Txn is [Txn] with f's prefix.
func (f Fence) Txn(ctx context.Context, client *clientv3.Client, resource string, token lock.Token, ops ...clientv3.Op) ([]*clientv3.OpResponse, error) {
	if err := fence.Presentable(resource, token); err != nil {
		return nil, err
	}
	if client == nil {
		return nil, fmt.Errorf("fence %q: %w: nil client", resource, lock.ErrInvalid)
	}
	key := cmp.Or(f.prefix, defaultPrefix) + resource
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("fence %q: %w", resource, err)
	}
	lasting, cancel := fencewrite.Outlast(ctx)
	defer cancel()
	res, err := client.Txn(lasting).
		If(clientv3.Compare(clientv3.Value(key), ">", text(token))). // false if the key does not exist
		Then(clientv3.OpGet(key)).
		Else(append([]clientv3.Op{clientv3.OpPut(key, text(token))}, ops...)...).
		Commit()
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, fmt.Errorf("fence %q: %w: the transaction also needs readwrite on %q (see etcdfence.Prefix)", resource, err, key)
	}
	if isRefusal(err) {
		return nil, fmt.Errorf("fence %q: %w", resource, err)
	} else if err != nil {
		return nil, fencewrite.Unconfirmed(resource, err)
	}
	answers := res.Responses
	if res.Succeeded {
		highest, _ := strconv.ParseInt(string(answers[0].GetResponseRange().Kvs[0].Value), 10, 64) // 0 if it is no token
		return nil, &fence.StaleError{Resource: resource, Presented: token, Highest: lock.Token(highest)}
	}
	var all []*clientv3.OpResponse
	for _, a := range answers[1:] {
		r := new(clientv3.OpResponse)
		switch {
		case a.GetResponseRange() != nil:
			get := (*clientv3.GetResponse)(a.GetResponseRange())
			*r = get.OpResponse()
		case a.GetResponsePut() != nil:
			put := (*clientv3.PutResponse)(a.GetResponsePut())
			*r = put.OpResponse()
		case a.GetResponseDeleteRange() != nil:
			del := (*clientv3.DeleteResponse)(a.GetResponseDeleteRange())
			*r = del.OpResponse()
		case a.GetResponseTxn() != nil:
			txn := (*clientv3.TxnResponse)(a.GetResponseTxn())
			*r = txn.OpResponse()
		}
		all = append(all, r)
	}
	return all, nil
}

// isRefusal reports whether err proves that etcd has not applied a transaction. Other errors can follow
// a write, even the one for a lack of space.
func isRefusal(err error) bool {
	refusals := []codes.Code{codes.InvalidArgument, codes.OutOfRange, codes.NotFound, codes.FailedPrecondition, codes.Unauthenticated}
	reply, ok := errors.AsType[rpctypes.EtcdError](err)
	return ok && (slices.Contains(refusals, reply.Code()) || errors.Is(err, rpctypes.ErrTooManyRequests))
}

// Raise only raises the token. Call it once after Acquire, before anything is read.
func Raise(ctx context.Context, client *clientv3.Client, resource string, token lock.Token) error {
	return Fence{}.Raise(ctx, client, resource, token)
}

// Raise is [Raise] with f's prefix.
func (f Fence) Raise(ctx context.Context, client *clientv3.Client, resource string, token lock.Token) error {
	_, err := f.Txn(ctx, client, resource, token)
	return err
}
