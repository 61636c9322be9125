package testserver

import (
	"context"
	"errors"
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

// join gives the next port to a server.
func (p *pod) join() (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ports) == 0 {
		return 0, errors.New("no port is left in this network of containers: a master has room for two replicas")
	}
	port := p.ports[0]
	p.ports = p.ports[1:]
	p.users++
	return port, nil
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
	*contained
	pod  *pod
	left sync.Once
}

func (c *inPod) dispose() (err error) {
	c.left.Do(func() { err = errors.Join(c.contained.dispose(), c.pod.leave()) })
	return err
}

// run starts a server on the next port, and does not wait for it.
func (p *pod) run(ctx context.Context, image string, probe probeFunc, specFor func(port int) ContainerSpec) (*Member, error) {
	port, err := p.join()
	if err != nil {
		return nil, err
	}
	spec := specFor(port)
	spec.Image, spec.NetworkOf = image, p.holder.id
	c, err := runContained(ctx, spec)
	if err != nil {
		return nil, errors.Join(err, p.leave())
	}
	return &Member{addr: loopback(port), host: &inPod{contained: c, pod: p}, probe: probe}, nil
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
