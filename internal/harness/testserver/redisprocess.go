package testserver

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/internal/harness/child"
)

func startRedisProcess(ctx context.Context, o RedisOptions) (_ *Redis, err error) {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		return nil, unavailable("redis-server is not on PATH")
	}
	var env []string
	if o.FakeClock {
		if env, err = fakeClockEnv(); err != nil {
			return nil, err
		}
	}
	port, err := freePort(ctx, o.Cluster)
	if err != nil {
		return nil, err
	}
	var tempDir string
	if o.Dir == "" {
		if tempDir, err = os.MkdirTemp("", "interlock-redis-"); err != nil {
			return nil, err
		}
	}
	dir := cmp.Or(o.Dir, tempDir)
	p := &process{tempDir: tempDir, Server: child.Server{
		Path: path, Dir: dir, LogFile: filepath.Join(dir, "redis.log"), ShutdownTimeout: shutdownTimeout(o.Stock),
		Env: []string{"LC_ALL=C"}, // since 7.2 it exits without a valid locale
	}}
	r := &Redis{o: o, addr: loopback(port), port: port, dir: dir, host: p}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Stop())
		}
	}()
	if o.TLS && o.CertsOf != nil {
		r.certs = o.CertsOf.certs
	} else if o.TLS {
		if r.certs, err = makeCerts(dir); err != nil {
			return nil, err
		}
	}
	if o.FakeClock {
		p.Env = slices.Concat(p.Env, env, []string{clockFileEnv(dir)})
		if err := setClock(dir, 0); err != nil {
			return nil, err
		}
	}
	if p.Args, err = redisArgs(o, port, "127.0.0.1", dir, r.certs); err != nil {
		return nil, err
	}
	switch {
	case o.sentinel != "":
		ip, port := o.announcement(r.addr)
		config := o.sentinel + "sentinel announce-ip " + ip + "\nsentinel announce-port " + port + "\n"
		err = os.WriteFile(filepath.Join(dir, sentinelFile), []byte(config), 0o600)
	case o.ConfigFile:
		file := filepath.Join(dir, "redis.conf")
		err = os.WriteFile(file, redisConfig(p.Args), 0o600)
		p.Args = []string{file}
	}
	if err != nil {
		return nil, err
	}
	if err := p.Start(); err != nil {
		return nil, err
	}
	return r, r.awaitUp(ctx)
}

// redisArgs is the command line of a Redis that listens on bind:port.
func redisArgs(o RedisOptions, port int, bind, dir string, certs *Certs) ([]string, error) {
	var args []string
	if o.sentinel != "" {
		args = append(args, sentinelFile, "--sentinel")
	} else if !o.Stock {
		args = append(args, "--save", "", "--appendonly", "no", "--repl-diskless-sync-delay", "0")
	}
	// To a Redis in a container, its clients come from the engine's network, and
	// in protected mode it would take them for strangers.
	if !o.Stock || bind != "127.0.0.1" {
		args = append(args, "--protected-mode", "no")
	}
	args = append(args, "--bind", bind, "--dir", dir)
	if certs == nil {
		args = append(args, "--port", strconv.Itoa(port))
	} else {
		args = append(args, "--port", "0", "--tls-port", strconv.Itoa(port),
			"--tls-ca-cert-file", certs.CA, "--tls-cert-file", certs.serverCert, "--tls-key-file", certs.serverKey,
			"--tls-auth-clients", "optional", "--tls-replication", "yes", "--tls-cluster", "yes")
	}
	if o.Cluster {
		args = append(args, "--cluster-enabled", "yes", "--cluster-config-file", "nodes.conf", "--cluster-announce-ip", "127.0.0.1")
		if !o.Stock {
			args = append(args, "--cluster-node-timeout", "2000")
		}
	}
	if m := o.ReplicaOf; m != nil {
		if (m.certs != nil) != o.TLS {
			return nil, errors.New("a replica and its master must both have TLS, or neither")
		}
		masterIP, masterPort := m.o.announcement(m.addr)
		args = append(args, "--replicaof", masterIP, masterPort, "--replica-announce-ip", "127.0.0.1")
	}
	if o.Announce != nil && o.sentinel == "" {
		ip, announced := o.announcement(loopback(port))
		args = append(args, "--replica-announce-ip", ip, "--replica-announce-port", announced)
		if o.Cluster {
			host, _, _ := net.SplitHostPort(o.Announce(loopback(port)))
			args = append(args, "--cluster-announce-hostname", host, "--cluster-preferred-endpoint-type", "hostname",
				"--cluster-announce-port", announced, "--cluster-announce-tls-port", announced,
				"--cluster-announce-bus-port", strconv.Itoa(port+busStep))
		}
	}
	return append(args, o.Args...), nil
}

// announcement returns the address by which other servers reach the one at addr. They do not
// know a test's host names, so 127.0.0.1 stands for any name.
func (o RedisOptions) announcement(addr string) (ip, port string) {
	if o.Announce != nil {
		addr = o.Announce(addr)
	}
	ip, port, _ = net.SplitHostPort(addr)
	if net.ParseIP(ip) == nil {
		ip = "127.0.0.1"
	}
	return ip, port
}

// redisConfig turns a command line into a configuration file.
func redisConfig(args []string) (text []byte) {
	for _, arg := range args {
		if name, ok := strings.CutPrefix(arg, "--"); ok {
			text = append(text, "\n"+name...)
		} else {
			text = strconv.AppendQuote(append(text, ' '), arg)
		}
	}
	return append(text, '\n')
}
