// Package doctor has the checks of "interlock doctor" for ZooKeeper. No lock depends on them.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// report collects the findings of a Check.
type report []checkup.Finding

func (r *report) found(grave bool, what, why, mend string) {
	*r = append(*r, checkup.Finding{Grave: grave, What: what, Why: why, Mend: mend})
}

func (r *report) unchecked(what, why, mend string) {
	*r = append(*r, checkup.Unchecked(what, why, mend))
}

// Doctor examines the ensemble of a store.
type Doctor struct {
	Client      *zkclient.Client
	Prefix      string
	Tick        time.Duration // that the store assumes
	MaxTTL      time.Duration
	OtherCauses string // what else may explain a missing permission
}

// Check returns the faults that it finds. withSession lends it a session.
func (d *Doctor) Check(ctx context.Context, withSession func(ask func(*zkclient.Session) error) error) ([]checkup.Finding, error) {
	var r report
	if d.MaxTTL < lock.DefaultTTL {
		r.found(false, fmt.Sprintf("maxSessionTimeout is only %v", d.MaxTTL), "the TTL of a lock is its session's timeout, so it cannot be longer", "set maxSessionTimeout="+strconv.FormatInt(2*lock.DefaultTTL.Milliseconds(), 10)+" in each server's zoo.cfg, and restart them one by one")
	}
	serving := d.checkServers(ctx, &r)
	for i, e := range serving {
		d.checkSettings(ctx, e, &r)
		if i == 0 {
			continue
		}
		const why = "separate ensembles each grant the same lock"
		switch err := d.Client.CheckSameEnsemble(ctx, serving[0], e); {
		case errors.Is(err, zkclient.ErrSeparate):
			r.found(true, err.Error(), why, "list only the servers of one ensemble")
		case errors.Is(err, lock.ErrRefused):
			r.found(false, err.Error(), "a Locker cannot fail over to a server that refuses its login", "correct this login for that server, as the error says")
		case err != nil:
			r.unchecked(fmt.Sprintf("whether %v and %v are in one ensemble: %v", serving[0], e, err), why, "compare the server.N lines of their zoo.cfg")
		}
	}
	err := withSession(func(s *zkclient.Session) error {
		if err := d.checkPermissions(ctx, s, &r); err != nil {
			return err
		}
		if config, err := s.Get(ctx, zkclient.ConfigPath); err != nil {
			r.unchecked("the number of servers", "fewer than three do not survive the loss of one", "count the server.N lines in zoo.cfg")
		} else if finding, single := SinglePointOfFailure(d.Client, config.Data); single {
			r = append(r, finding)
		}
		trip, err := checkup.Trip(func() error { return s.Sync(ctx, d.Prefix) })
		r = append(r, checkup.Slow(trip, lock.DefaultTTL)...)
		return err
	})
	d.checkForceSync(ctx, serving, &r) // last: the sessions of the other checks are writes
	return r, zkclient.Classify(err, d.Prefix)
}

// checkServers returns the servers that serve clients, and reports the others.
func (d *Doctor) checkServers(ctx context.Context, r *report) (serving []zkclient.Endpoint) {
	const why = "after one more failure there may be no quorum, and then no lock can be taken or renewed"
	for _, name := range d.Client.Unresolved() {
		r.found(false, name+" does not resolve", why, "correct the name or its DNS record")
	}
	all := d.Client.Endpoints()
	errs := make([]error, len(all))
	for i, e := range all {
		isServing, err := d.Client.IsServing(ctx, e)
		switch {
		case err != nil:
			errs[i] = err
		case !isServing:
			r.found(true, e.String()+" is not serving requests", "a server without a quorum cannot grant or renew locks", "start the other servers and check the network between them")
		default:
			serving = append(serving, e)
		}
	}
	for i, e := range all {
		if errs[i] != nil && !slices.ContainsFunc(serving, e.IsDualStackOf) {
			r.found(false, fmt.Sprintf("%v is unreachable: %v", e, errs[i]), why, "start it, or check the network between this host and the server")
		}
	}
	return serving
}

// checkSettings needs the command conf, which the default whitelist lacks.
func (d *Doctor) checkSettings(ctx context.Context, e zkclient.Endpoint, r *report) {
	conf, err := d.Client.FourLetterCommand(ctx, e, "conf")
	if err != nil || !strings.Contains(conf, "tickTime=") {
		r.unchecked(e.String()+": tickTime and maxClientCnxns, because the conf command is unavailable",
			fmt.Sprintf("a tickTime above %v can give a lock two holders", d.Tick),
			"read them in its zoo.cfg, or add conf to 4lw.commands.whitelist there")
		return
	}
	number := func(name string) int64 {
		n, _ := numberAfter(conf, name+"=")
		return n
	}
	if tick := time.Duration(number("tickTime")) * time.Millisecond; tick > d.Tick {
		r.found(true, fmt.Sprintf("%v: tickTime %v is above the configured tick of %v", e, tick, d.Tick), "a partitioned holder can trust its lock after another client has acquired it", "add tick="+tick.String()+" to the URL, on all clients")
	}
	if most := number("maxClientCnxns"); 0 < most && most < 100 {
		r.found(false, fmt.Sprintf("%v: maxClientCnxns allows only %d connections from one host", e, most), "each process needs one connection for each TTL in use, and further ones are refused", "set maxClientCnxns=1000 in its zoo.cfg and restart it")
	}
}

// checkForceSync needs the command mntr, which the default whitelist lacks. conf omits the setting.
func (d *Doctor) checkForceSync(ctx context.Context, serving []zkclient.Endpoint, r *report) {
	const why = "with forceSync=no, a power cut can give a lock two holders and set fencing tokens back"
	var unknown []string
	for _, e := range serving {
		mntr, _ := d.Client.FourLetterCommand(ctx, e, "mntr")
		if syncs, known := syncsLog(mntr); !known {
			unknown = append(unknown, e.String())
		} else if !syncs {
			r.found(true, e.String()+": forceSync is off", why, "remove forceSync from its zoo.cfg and Java options, and restart it")
		}
	}
	if len(unknown) > 0 {
		r.unchecked(strings.Join(unknown, ", ")+": forceSync, because the mntr command is unavailable or shows no writes", why,
			"look for it in zoo.cfg and the Java options, or on ZooKeeper 3.6 and newer add mntr to 4lw.commands.whitelist")
	}
}

// syncsLog reports whether mntr shows that the server calls fsync on its transaction log.
func syncsLog(mntr string) (syncs, known bool) {
	// A batch is counted before its fsync, and mntr reads its counters one by one.
	const minBatches = 3
	fsyncs, listed := numberAfter(mntr, "zk_cnt_fsynctime\t")
	batches, _ := numberAfter(mntr, "zk_cnt_sync_processor_batch_size\t")
	return fsyncs > 0, listed && (fsyncs > 0 || batches >= minBatches)
}

// numberAfter returns the number on the line of text that starts with label.
func numberAfter(text, label string) (n int64, ok bool) {
	_, rest, _ := strings.Cut("\n"+text, "\n"+label)
	digits, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.ParseInt(strings.TrimSpace(digits), 10, 64)
	return n, err == nil
}

// SinglePointOfFailure reports whether the loss of one server can end all locks. config is the
// data of ConfigPath, with a line "server.1=host:2888:3888:participant;…" for each server.
func SinglePointOfFailure(client *zkclient.Client, config string) (checkup.Finding, bool) {
	const why = "while that server is down no lock can be acquired or renewed"
	voters := strings.Count(config, ":participant")
	all := client.Endpoints()
	switch {
	case voters <= 1:
		return checkup.Finding{What: "there is only one server", Why: why, Mend: "run an ensemble of three servers"}, true
	case voters == 2:
		return checkup.Finding{What: "there are only two voting servers", Why: "while either is down no lock can be acquired or renewed", Mend: "add a third server"}, true
	case len(all) == 1 && (hasMemberAt(config, all[0].Name) || hasMemberAt(config, all[0].Addr)): // else it may be a load balancer
		return checkup.Finding{What: "only one server of the ensemble is listed", Why: why, Mend: "list all servers"}, true
	}
	return checkup.Finding{}, false
}

// hasMemberAt reports whether config has a server on the host of addr.
func hasMemberAt(config, addr string) bool {
	return strings.Contains(config, "="+addr[:strings.LastIndexByte(addr, ':')+1])
}
