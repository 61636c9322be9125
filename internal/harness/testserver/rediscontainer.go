package testserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
)

// Folders inside of a Redis's container.
const (
	dataInContainer  = "/data"
	certsInContainer = "/certs"
)

func startRedisContainer(ctx context.Context, o RedisOptions) (*Redis, error) {
	if o.FakeClock {
		return nil, unavailable("a container cannot have a clock of its own")
	}
	if o.needsProgram() {
		return nil, unavailable("a configuration file, announced addresses or shared certificates need a local redis-server")
	}
	image := imageOf("redis")
	if err := needImage(ctx, image); err != nil {
		return nil, err
	}
	in, err := o.network(ctx, image)
	if err != nil {
		return nil, err
	}
	return startContained(ctx, image, in, o)
}

// network is the one that the server is to run in: another server's, or a new
// one.
func (o RedisOptions) network(ctx context.Context, image string) (*pod, error) {
	near := o.near
	if near == nil {
		near = o.ReplicaOf
	}
	if near != nil {
		c, ok := near.host.(*inPod)
		if !ok {
			return nil, fmt.Errorf("the redis at %s is in no container, and one in a container cannot reach it", near.addr)
		}
		return c.pod, nil
	}
	return newPod(ctx, image, []string{"redis-server", "--bind", "127.0.0.1"}, max(o.room, 3))
}

func startContained(ctx context.Context, image string, in *pod, o RedisOptions) (_ *Redis, err error) {
	c, err := in.join()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.dispose())
		}
	}()
	r := &Redis{o: o, addr: loopback(c.port), port: c.port, host: c}

	files := map[string][]byte{}
	var inside *Certs
	if o.TLS {
		if c.tempDir, err = os.MkdirTemp("", "interlock-certs-"); err != nil {
			return nil, err
		}
		if r.certs, err = makeCerts(c.tempDir); err != nil {
			return nil, err
		}
		inside = &Certs{CA: path.Join(certsInContainer, "ca.crt"), serverCert: path.Join(certsInContainer, "server.crt"), serverKey: path.Join(certsInContainer, "server.key")}
		for from, to := range map[string]string{r.certs.CA: inside.CA, r.certs.serverCert: inside.serverCert, r.certs.serverKey: inside.serverKey} {
			if files[to], err = os.ReadFile(from); err != nil {
				return nil, err
			}
		}
	}
	if o.sentinel != "" {
		files[path.Join(dataInContainer, sentinelFile)] = []byte(o.sentinel)
	}
	args, err := redisArgs(o, c.port, "0.0.0.0", dataInContainer, inside)
	if err != nil {
		return nil, err
	}
	spec := ContainerSpec{Image: image, Entrypoint: []string{"redis-server"}, Cmd: args, WorkingDir: dataInContainer, Files: files}
	if err := c.run(ctx, spec); err != nil {
		return nil, err
	}
	return r, r.awaitUp(ctx)
}
