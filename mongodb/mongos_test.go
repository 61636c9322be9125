package mongodb

import (
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestMongos_DatabaseIsMissing_HasNoLocks_Extra(t *testing.T) {
	t.Parallel()
	url := testserver.NeedMongos(t)
	ctx := contract.WithReadOnly(expect.Context(t))
	s := storeAt(ctx, t, url)
	if held, err := s.Inspect(ctx, "a"); len(held) > 0 || err != nil {
		t.Errorf("Inspect gives %v, %v", held, err)
	}
	if last, err := s.ReadRecord(ctx, "a"); last != 0 || err != nil {
		t.Errorf("ReadRecord gives %v, %v", last, err)
	}
	for e, err := range s.List(ctx, "") {
		t.Errorf("List gives %v, %v", e, err)
	}
	if got := findings(t, url); got != "[]" {
		t.Errorf("doctor finds %s", got)
	}

	h, err := lockerAt(t, url).Acquire(expect.Context(t), "a")
	expect.OK(t, err)
	if held, err := s.Inspect(ctx, "a"); len(held) != 1 || err != nil {
		t.Errorf("with a holder, Inspect gives %v, %v", held, err)
	}
	expect.OK(t, connectTo(t, url).Database(testserver.MongoDatabase).Drop(ctx))
	wantError(t, "Confirm after the database was dropped", h.Confirm(ctx), lock.ErrLost, "")
}
