package benchmarks

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-logr/logr"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/kubernetes"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/test/internal/latency"
)

// campaign calls lead once it is the leader, and steps down when ctx ends.
type campaign func(ctx context.Context, c candidate, name string, lead func()) error

// candidate is one process of an election.
type candidate struct {
	client *coordination.CoordinationV1Client
	locker lock.Locker
}

func newCandidate(b *testing.B, config *rest.Config) candidate {
	client := coordination.NewForConfigOrDie(config)
	locker, err := kubernetes.New(b.Context(), client, kubernetes.Options{Namespace: "shop"})
	expect.OK(b, err)
	b.Cleanup(func() { expect.OK(b, locker.Close()) })
	return candidate{client, locker}
}

var (
	kubeElector = contestant{name: "client-go leaderelection"}
	campaigns   = map[string]campaign{interlock.name: campaignOurs, kubeElector.name: campaignClientGo}

	kubeLeaderTable = &table{name: "KubernetesLeader", rows: []contestant{kubeElector, interlock}, columns: []column{
		{title: "p50 ms", format: "%.0f"},
		{title: "× client-go", format: "%.3f", of: kubeElector.name},
	}}
)

// BenchmarkKubernetesLeader measures from a leader's clean stop until its follower leads.
// A round is 15 elections, which overlap because each takes seconds.
func BenchmarkKubernetesLeader(b *testing.B) {
	d := catalog.Named("kubernetes").Deploy(b, catalog.Options{Route: latency.Route(b, chosenRTT)})
	config, err := clientcmd.BuildConfigFromFlags("", d.Admin.(*catalog.Kubernetes).AppConfig)
	expect.OK(b, err)
	elections := sized(15, 1)
	candidates := make([][2]candidate, elections)
	for i := range candidates {
		candidates[i] = [2]candidate{newCandidate(b, config), newCandidate(b, config)}
	}
	age()
	r := &result{table: kubeLeaderTable, rtt: chosenRTT, rows: kubeLeaderTable.rows}
	inTurns(b, r, []*entry{{contestant: kubeElector}, {contestant: interlock}}, func(ctx context.Context, e *entry) ([]float64, error) {
		millis, errs := make([]float64, elections), make([]error, elections)
		var all sync.WaitGroup
		for i := range elections {
			all.Go(func() {
				var took time.Duration
				took, errs[i] = changeLeader(ctx, candidates[i], campaigns[e.name])
				millis[i] = micros(took) / 1000
			})
		}
		all.Wait()
		return []float64{median(millis)}, errors.Join(errs...)
	})
}

func changeLeader(ctx context.Context, candidates [2]candidate, run campaign) (time.Duration, error) {
	name := "leader-" + strings.ToLower(rand.Text())
	ctx, stopAll := context.WithCancel(ctx)
	leads, ended := make(chan time.Time, 2), make(chan error, 2)
	start := func(ctx context.Context, c candidate) {
		go func() { ended <- run(ctx, c, name, func() { leads <- time.Now() }) }()
	}
	next := func() time.Time {
		select {
		case at := <-leads:
			return at
		case <-ctx.Done():
			return time.Time{}
		}
	}
	first, stopFirst := context.WithCancel(ctx)
	start(first, candidates[0])
	next()
	start(ctx, candidates[1])
	time.Sleep(500*time.Millisecond + sized(backoff.Jitter(2*time.Second), 0)) // at any phase of the follower's polling
	stopped := time.Now()
	stopFirst()
	took, timeout := next().Sub(stopped), ctx.Err()
	stopAll()
	return took, errors.Join(timeout, <-ended, <-ended)
}

func campaignOurs(ctx context.Context, c candidate, name string, lead func()) error {
	err := leader.Run(ctx, c.locker, name, func(ctx context.Context, _ leader.Term) error {
		lead()
		<-ctx.Done()
		return nil
	})
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// campaignClientGo has the timings of Kubernetes' own controllers, and releases on cancel.
func campaignClientGo(ctx context.Context, c candidate, name string, lead func()) error {
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Client: c.client,
			LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
		},
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second, ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) { lead() }, OnStoppedLeading: func() {}},
	})
	if err == nil {
		elector.Run(logr.NewContext(ctx, logr.Discard()))
	}
	return err
}
