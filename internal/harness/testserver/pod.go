package testserver

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
)

// pod is the network of one or several containers: they reach each other on
// 127.0.0.1, and a port there is the same port of this host's 127.0.0.1. A
// container of its own, which no test stops, holds it, so that ports stay when a
// server restarts: the engine would give others.
type pod struct {
	holder *contained

	mu    sync.Mutex
	ports []int // not in use yet
	users int
}

// newPod starts a network with room for that many servers. The image's program
// must be one that idle keeps running.
func newPod(ctx context.Context, image string, idle []string, room int) (*pod, error) {
	p := &pod{}
	for len(p.ports) < room {
		port, err := freePort(ctx, false)
		if err != nil {
			return nil, err
		}
		if slices.Contains(p.ports, port) {
			continue
		}
		p.ports = append(p.ports, port)
	}
	var err error
	p.holder, err = runContained(ctx, ContainerSpec{
		Image:      image,
		Entrypoint: idle[:1],
		Cmd:        idle[1:],
		Ports:      p.ports,
	})
	return p, err
}

// join gives the next port to a server. The caller disposes of it, even if it never runs.
func (p *pod) join() (*inPod, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ports) == 0 {
		return nil, errors.New("no port is left in this network of containers: a master has room for two replicas")
	}
	port := p.ports[0]
	p.ports = p.ports[1:]
	p.users++
	return &inPod{pod: p, port: port}, nil
}

// leave removes the network with its last server.
func (p *pod) leave() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users--; p.users > 0 {
		return nil
	}
	return p.holder.dispose()
}

// inPod is a server in a pod.
type inPod struct {
	*contained // nil until it runs
	pod        *pod
	port       int
	tempDir    string // on this host; empty: none
	left       sync.Once
}

func (c *inPod) run(ctx context.Context, spec ContainerSpec) (err error) {
	spec.NetworkOf = c.pod.holder.id
	c.contained, err = runContained(ctx, spec)
	return err
}

func (c *inPod) dispose() (err error) {
	c.left.Do(func() {
		if c.contained != nil {
			err = c.contained.dispose()
		}
		err = errors.Join(err, c.pod.leave(), os.RemoveAll(c.tempDir))
	})
	return err
}

// run starts a server on the next port, and does not wait for it.
func (p *pod) run(ctx context.Context, image string, probe probeFunc, specFor func(port int) ContainerSpec) (*Member, error) {
	c, err := p.join()
	if err != nil {
		return nil, err
	}
	spec := specFor(c.port)
	spec.Image = image
	if err := c.run(ctx, spec); err != nil {
		return nil, errors.Join(err, c.dispose())
	}
	return &Member{addr: loopback(c.port), host: c, probe: probe}, nil
}

// startContainers runs the n servers of a cluster, and returns when all are ready. If there is room
// for several, they share a pod: see newPod for idle.
func startContainers(ctx context.Context, image string, idle []string, n, room int, probe probeFunc, specFor func(i, port int) ContainerSpec) (Members, error) {
	if room == 1 {
		m, err := startMemberContainer(ctx, image, probe, func(port int) ContainerSpec { return specFor(0, port) })
		if err != nil {
			return nil, err
		}
		return Members{m}, nil
	}
	if err := needImage(ctx, image); err != nil {
		return nil, err
	}
	p, err := newPod(ctx, image, idle, room)
	if err != nil {
		return nil, err
	}
	var ms Members
	for i := range n {
		m, err := p.run(ctx, image, probe, func(port int) ContainerSpec { return specFor(i, port) })
		if err != nil {
			return nil, errors.Join(err, ms.Stop())
		}
		ms = append(ms, m)
	}
	if err := ms.awaitUp(ctx); err != nil {
		return nil, errors.Join(err, ms.Stop())
	}
	return ms, nil
}
