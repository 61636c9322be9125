package testserver

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/child"
)

// NeedSeaweedFS starts a server for a test, and ends it with it. Without one the test is
// skipped, loudly. Master, volume server, filer and S3 gateway are one process. Each start and
// restart takes about 20 s.
func NeedSeaweedFS(t testing.TB) *S3 {
	t.Helper()
	return needS3(t, "SeaweedFS", "INTERLOCK_WEED", startSeaweedFS)
}

type seaweedFS struct {
	process

	s3    *S3
	ports map[string]int // by flag
}

func startSeaweedFS(ctx context.Context, program string) (_ *S3, err error) {
	w := &seaweedFS{ports: map[string]int{}}
	w.Args = []string{"server"}
	for _, flag := range []string{
		"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port", "s3.port.grpc", "s3.port.https",
	} {
		if w.ports[flag], err = freePort(ctx, false); err != nil {
			return nil, err
		}
		w.Args = append(w.Args, "-"+flag+"="+strconv.Itoa(w.ports[flag]))
	}
	dir, err := os.MkdirTemp("", "interlock-seaweedfs-")
	if err != nil {
		return nil, err
	}
	s := &S3{TLSAddr: loopback(w.ports["s3.port.https"]), admin: w}
	m := &Member{addr: loopback(w.ports["s3.port"]), dir: dir, host: w}
	s.Members, w.s3, w.tempDir = Members{m}, s, dir
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Stop())
		}
	}()
	if s.Certs, err = makeCerts(dir); err != nil {
		return nil, err
	}
	w.Server = child.Server{
		Path: program, Dir: dir, LogFile: filepath.Join(dir, "log"),
		// This makes the administrator. With -s3.config, the gateway would ignore later users.
		Env: []string{"AWS_ACCESS_KEY_ID=" + S3AdminKey, "AWS_SECRET_ACCESS_KEY=" + S3AdminSecret, "HOME=" + dir},
		Args: append(w.Args, "-dir="+dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
			"-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=0", "-volume.preStopSeconds=0", "-filer.localSocket=filer.sock",
			"-s3", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock",
			"-s3.cert.file="+s.Certs.serverCert, "-s3.key.file="+s.Certs.serverKey),
	}
	if err := w.Start(); err != nil {
		return nil, err
	}
	// Before version 4.28, a gateway that loads its stored policies before it has set up its IAM
	// API denies all their users until a policy changes. So restarts go without that API.
	w.Args = append(w.Args, "-s3.iam=false")
	if err := w.await(ctx, S3AdminKey, func(err error) bool { return err == nil }); err != nil {
		return nil, err
	}
	for _, bucket := range []string{S3Bucket, "probe"} {
		if _, err := s.Do(ctx, http.MethodPut, "/"+bucket, ""); err != nil {
			return nil, err
		}
	}
	// For 15 s after each start the master accepts no write, but for the one that makes its first
	// volumes. Those are the bucket's, so that no test waits for them.
	m.probe = func(ctx context.Context, _ string) error {
		_, err := s.Do(ctx, http.MethodPut, "/probe/object", "ready")
		return err
	}
	for _, request := range [][2]string{{http.MethodPut, "first"}, {http.MethodDelete, ""}} {
		if err := awaitReady(ctx, w, m.addr, func(context.Context) error { // 4.09 fails until its volume server has joined
			_, err := s.Do(ctx, request[0], "/"+S3Bucket+"/first", request[1])
			return err
		}); err != nil {
			return nil, err
		}
	}
	return s, s.awaitUp(ctx)
}

// dispose also removes the sockets whose place no flag sets.
func (w *seaweedFS) dispose() error {
	errs := []error{w.process.dispose()}
	for _, part := range []string{"master", "volume", "filer", "s3"} {
		errs = append(errs, os.RemoveAll(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", part, w.ports[part+".port.grpc"])))
	}
	return errors.Join(errs...)
}

// await lists the buckets with a key and the administrator's secret, until the result is done.
func (w *seaweedFS) await(ctx context.Context, key string, done func(error) bool) error {
	return awaitReady(ctx, w, w.s3.Addrs()[0], func(ctx context.Context) error {
		if _, err := w.s3.doAs(ctx, key, S3AdminSecret, http.MethodGet, "/", ""); !done(err) {
			return errors.Join(fmt.Errorf("the key %s is not as it should be", key), err)
		}
		return nil
	})
}

// put writes the files in which the filer keeps users: its IAM API cannot set a secret. The
// gateway reads them a moment later, which a second key of the user shows.
func (w *seaweedFS) put(ctx context.Context, key, secret, policy string) error {
	mark := rand.Text()
	if err := w.upload(ctx, "iam/policies/"+mark+".json", policy); err != nil {
		return err
	}
	user := fmt.Sprintf(`{"name": %[1]q, "policy_names": [%[3]q], "credentials": [{"access_key": %[1]q, "secret_key": %[2]q}, {"access_key": %[3]q, "secret_key": %[4]q}]}`,
		key, secret, mark, S3AdminSecret)
	if err := w.upload(ctx, "iam/identities/"+key+".json", user); err != nil {
		return err
	}
	return w.await(ctx, mark, func(err error) bool { return err == nil || strings.Contains(err.Error(), "AccessDenied") })
}

func (w *seaweedFS) remove(ctx context.Context, key string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodDelete, w.file("iam/identities/"+key+".json"), http.NoBody)
	if err != nil {
		return err
	}
	if _, err := exchange(plainHTTP, request); err != nil {
		return err
	}
	return w.await(ctx, key, func(err error) bool { return err != nil && strings.Contains(err.Error(), "InvalidAccessKeyId") })
}

// setFull makes the bucket read-only, as "s3.bucket.quota.enforce" of weed shell does. The filer applies
// that a moment later, which a write shows.
func (w *seaweedFS) setFull(ctx context.Context, full bool) error {
	rule := fmt.Sprintf(`{"locations": [{"locationPrefix": "/buckets/%s/", "readOnly": %t}]}`, S3Bucket, full)
	if err := w.upload(ctx, "seaweedfs/filer.conf", rule); err != nil {
		return err
	}
	const probe = "/" + S3Bucket + "/quota-probe"
	err := awaitReady(ctx, w, w.s3.Addrs()[0], func(ctx context.Context) error {
		_, err := w.s3.Do(ctx, http.MethodPut, probe, "content")
		isRefused := err != nil && strings.Contains(err.Error(), "<Error>")
		if full && isRefused || !full && err == nil {
			return nil
		}
		return errors.Join(errors.New("the quota does not apply yet"), err)
	})
	if err == nil && !full {
		_, err = w.s3.Do(ctx, http.MethodDelete, probe, "")
	}
	return err
}

// file returns the URL of a file with settings.
func (w *seaweedFS) file(name string) string {
	return "http://" + loopback(w.ports["filer.port"]) + "/etc/" + name
}

func (w *seaweedFS) upload(ctx context.Context, name, content string) error {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	if err := errors.Join(form.WriteField("file", content), form.Close()); err != nil {
		return err
	}
	// The gateway reads only files that are inside the filer's database.
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, w.file(name)+"?saveInside=true", &body)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", form.FormDataContentType())
	_, err = exchange(plainHTTP, request)
	return err
}
