// Command compare starts the five main stores with their default settings, runs interlock bench on
// them, and stops them. scripts/compare builds and calls it:
//
//	compare INTERLOCK REPORT.html [flags of bench]
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: compare INTERLOCK REPORT.html [flags of bench]")
	}
	page := os.Args[2]
	ctx, stopSignals := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)

	log.Print("Starting Redis, Redlock, etcd, ZooKeeper and Postgres.")
	var all stores
	err := all.start(ctx)
	if err == nil {
		log.Print("Measuring for about a minute.")
		err = run(ctx, os.Args[1], slices.Concat([]string{"bench", "--html", page}, os.Args[3:], all.urls))
	}
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	err = errors.Join(err, all.stop())
	stopSignals() // not earlier: a second Ctrl-C would leave servers running
	if err != nil {
		log.Fatal("compare: ", err)
	}
	log.Printf("\nThe servers were local, so your network will add to these times. They are stopped.\nOpen %s in a browser for the charts.", page)
}

func run(ctx context.Context, program string, args []string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // it has child processes to end
	cmd.WaitDelay = 10 * time.Second
	return cmd.Run()
}

// stores are the stores that have started.
type stores struct {
	urls  []string
	stops []func() error
}

func (s *stores) start(ctx context.Context) error {
	redis, err := testserver.StartRedis(ctx, testserver.RedisOptions{Own: true, Stock: true})
	if err != nil {
		return err
	}
	s.add(redis.URL()+"?fencing=counter", redis.Stop)

	addrs, stop, err := testserver.StartRedisSet(ctx, 3)
	if err != nil {
		return err
	}
	// These servers never held a lock, and never restart.
	s.add("redlock://"+strings.Join(addrs, ",")+"?fencing=counter&quarantine=off", stop)

	etcd, err := testserver.StartEtcd(ctx, testserver.EtcdOptions{Own: true, Stock: true})
	if err != nil {
		return err
	}
	s.add(etcd.URL(), etcd.Stop)

	zookeeper, err := testserver.StartZooKeeper(ctx, testserver.ZooKeeperOptions{Own: true, Stock: true})
	if err != nil {
		return err
	}
	s.add(zookeeper.URL(), zookeeper.Stop)

	postgres, err := testserver.StartPostgres(ctx, testserver.PostgresOptions{Own: true, Stock: true})
	if err != nil {
		return err
	}
	s.add(postgres.URL(), postgres.Stop)
	return nil
}

func (s *stores) add(url string, stop func() error) {
	s.urls = append(s.urls, url)
	s.stops = append(s.stops, stop)
}

func (s *stores) stop() (err error) {
	for _, stop := range s.stops {
		err = errors.Join(err, stop())
	}
	return err
}
