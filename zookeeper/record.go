package zookeeper

import (
	"context"
	"errors"
	"strconv"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// A node that is deleted and created again starts at version 0, so its version alone does not
// show that it is unchanged. Each removal of a record therefore also writes the records' parent,
// and each change is conditional on both versions.

var _ driver.Recorder = (*store)(nil)

// record is a job's record as it was read. A node that is missing has a zero stat.
type record struct {
	zkclient.Node
	path   string
	parent zkclient.Stat
}

// ReadRecord implements [driver.Recorder].
func (st *store) ReadRecord(ctx context.Context, name string) (millis int64, err error) {
	err = st.withRecord(ctx, name, func(_ *session, r record) (err error) {
		millis, err = r.millis()
		return err
	})
	return millis, err
}

// RaiseRecord implements [driver.Recorder].
func (st *store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	return st.withRecord(ctx, name, func(s *session, r record) error { return s.raise(ctx, r, millis) })
}

// raise writes millis unless r is greater. It fails if the record is no longer r.
func (s *session) raise(ctx context.Context, r record, millis int64) error {
	if last, err := r.millis(); err != nil || last >= millis {
		return err
	}
	if r.parent.Czxid == 0 {
		if err := s.makePrefix(ctx); err != nil {
			return err
		}
		if err := s.makePath(ctx, s.st.records(), s.nodeACL(ctx)); err != nil {
			return err
		}
	}
	data := strconv.FormatInt(millis, 10)
	change := write(r.path, data, r.Version)
	if r.Czxid == 0 {
		change = create(r.path, data, zk.FlagPersistent, s.nodeACL(ctx))
	}
	_, err := s.Multi(ctx, checkVersion(s.st.records(), r.parent.Version), change)
	return err
}

// RemoveRecord implements [driver.Recorder].
func (st *store) RemoveRecord(ctx context.Context, name string) error {
	return st.withRecord(ctx, name, func(s *session, r record) (err error) {
		if r.Czxid != 0 {
			_, err = s.Multi(ctx, write(st.records(), "", r.parent.Version), &zk.DeleteRequest{Path: r.path, Version: r.Version})
		}
		return err
	})
}

// withRecord calls use with the current record, and again if use meets a concurrent change.
func (st *store) withRecord(ctx context.Context, name string, use func(*session, record) error) error {
	path := st.recordPath(name)
	return zkclient.Classify(st.withSession(ctx, func(s *session) error {
		for {
			r, err := s.readRecord(ctx, path)
			if err != nil {
				return err
			}
			err = use(s, r)
			if !errors.Is(err, zk.ErrBadVersion) && !errors.Is(err, zk.ErrNodeExists) && !errors.Is(err, zk.ErrNoNode) {
				return err
			}
		}
	}), path)
}

// readRecord reads after a transaction, which needs a quorum even if its check fails. A sync
// would not do: a deposed leader answers it alone.
func (s *session) readRecord(ctx context.Context, path string) (record, error) {
	if _, err := s.Multi(ctx, check(s.st.o.Prefix)); err != nil && !errors.Is(err, zk.ErrNoNode) {
		return record{}, err
	}
	nodes, err := s.GetAll(ctx, []string{s.st.records(), path})
	if err != nil {
		return record{}, err
	}
	return record{Node: nodes[1], path: path, parent: nodes[0].Stat}, nil
}

func (r record) millis() (int64, error) {
	if r.Czxid == 0 {
		return 0, nil
	}
	return storekit.ParseRecord(r.Data, "the node "+r.path)
}
