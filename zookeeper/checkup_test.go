package zookeeper

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestCheckupOfAStockServer(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Stock: true})
	examine := func(denied int) {
		t.Helper()
		st, err := expect.Open(contract.WithReadOnly(t.Context()), "zookeeper://ops:secret@"+z.Addrs()[0])
		must(t, err)
		all, err := st.(checkup.Patient).Checkup(t.Context())
		if err != nil || len(all) != denied+3 || !all[0].Unchecked || all[denied+1].What != "there is only one server" || !all[denied+2].Unchecked ||
			slices.ContainsFunc(all[1:denied+1], func(f checkup.Finding) bool { return !f.Grave }) {
			t.Errorf("%+v, %v; want conf skipped, %d denials, the lone server, and mntr skipped", all, err, denied)
		}
		must(t, st.Close())
	}
	examine(0)
	_, err := lockerOn(t, z.Addrs(), Options{User: "app", Password: "other"}).Acquire(expect.Context(t), "n")
	must(t, err)
	examine(1) // the prefix belongs to app
}

func TestCheckup_ForceSync(t *testing.T) {
	t.Parallel()
	for _, durable := range []bool{false, true} {
		z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Durable: durable})
		st, err := newStore(contract.WithReadOnly(t.Context()), z.Addrs(), options(z), nil)
		must(t, err)
		all, err := st.Checkup(t.Context())
		must(t, errors.Join(err, st.Close()))
		all = slices.DeleteFunc(all, func(f checkup.Finding) bool { return !strings.Contains(f.What, "forceSync") })
		if durable && len(all) > 0 || !durable && (len(all) != 1 || !all[0].Grave) {
			t.Errorf("durable %v: %+v", durable, all)
		}
	}
}

func TestTwoStandaloneServersAreRefused(t *testing.T) {
	t.Parallel()
	o := testserver.ZooKeeperOptions{Own: true}
	a, b := testserver.NeedZooKeeper(t, o), testserver.NeedZooKeeper(t, o)
	for _, z := range []*testserver.ZooKeeper{a, b} {
		lockerOn(t, append(z.Addrs(), proxyTo(t, z).Addr()), options(z)) // two addresses of one server
	}
	l, err := New(t.Context(), append(a.Addrs(), b.Addrs()...), options(a))
	if err == nil {
		must(t, l.Close())
	}
	if !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), "one ensemble") {
		t.Errorf("%v, want ErrUnsupported", err)
	}
}

func TestCheckupFindsTwoEnsembles_Long(t *testing.T) {
	t.Parallel()
	o := testserver.ZooKeeperOptions{Members: 2, Durable: true, Tick: time.Second, Settings: []string{"localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"}}
	a, b := testserver.NeedZooKeeper(t, o), testserver.NeedZooKeeper(t, o)
	for separate, addrs := range map[bool][]string{false: a.Addrs(), true: append(a.Addrs(), b.Addrs()...)} {
		st, err := newStore(contract.WithReadOnly(t.Context()), addrs, options(a), nil)
		must(t, err)
		all, err := st.Checkup(t.Context())
		must(t, st.Close())
		if err != nil || slices.ContainsFunc(all, func(f checkup.Finding) bool { return f.Grave }) != separate {
			t.Errorf("separate %v: %+v, %v", separate, all, err)
		}
	}
}

func TestGuarantees_NumberOfServers(t *testing.T) {
	t.Parallel()
	one := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	three := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Members: 3})
	for _, c := range []struct {
		servers []string
		want    string
	}{
		{one.Addrs(), "restart, clock jump"},
		{three.Addrs()[:1], "restart, clock jump"},
		{three.Addrs(), "restart, server loss, partition, clock jump"},
	} {
		if got := lockerOn(t, c.servers, options(one)).Guarantees().Survives.String(); got != c.want {
			t.Errorf("%v survive %s, want %s", c.servers, got, c.want)
		}
	}
}
