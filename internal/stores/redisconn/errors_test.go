package redisconn

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
)

// reply is an error that a server has sent.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

// Redis 6 wraps the errors of scripts in two ways.
func TestErrorsOfScripts(t *testing.T) {
	for _, text := range []string{
		"READONLY You can't write against a read only replica.",
		"ERR Error running script (call to f_1): @user_script:2: -READONLY You can't write against a read only replica.",
		"@user_script: 14: -READONLY You can't write against a read only replica.",
	} {
		if err := Explain(reply(text)); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("%s: %v, want ErrUnavailable", text, err)
		}
	}
}

// Servers say in three ways that a script lacks a right.
func TestRightsOfScripts(t *testing.T) {
	for _, text := range []string{
		"NOPERM this user has no permissions to run the 'get' command",
		"ERR The user executing the script can't run this command or subcommand script: f_1, on @user_script:1.",
		"ERR ACL failure in script: User u has no permissions to run the 'get' command script: f_1, on @user_script:1.",
	} {
		if err := Explain(reply(text)); errors.Is(err, driver.ErrUnavailable) || !strings.Contains(err.Error(), "ACL rights") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// A connection can break in the middle of an answer. The answers before that still count.
func TestPartOfAnAnswer(t *testing.T) {
	answers := "*3\r\n:1\r\n"
	o := new(Access).Options(time.Second, time.Second)
	o.Dialer = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			request := make([]byte, 1024)
			for {
				n, err := server.Read(request)
				if err != nil {
					return
				}
				if !bytes.Contains(request[:n], []byte("hello")) {
					_, _ = io.WriteString(server, answers)
					return
				}
				_, _ = io.WriteString(server, "-ERR unknown command 'hello'\r\n")
			}
		}()
		return client, nil
	}
	client := goredis.NewClient(o.Simple())
	defer client.Close()
	r := Command("get", "x")
	if Send(t.Context(), client, &r); r.Val() != nil || !errors.Is(Explain(r.Err()), driver.ErrUnavailable) {
		t.Errorf("%#v, %v", r.Val(), r.Err())
	}
	answers = "+OK\r\n" + answers
	first := Command("get", "y")
	if Send(t.Context(), client, &first, &r); first.Val() != "OK" || r.Val() != nil || !errors.Is(Explain(r.Err()), driver.ErrUnavailable) {
		t.Errorf("first %#v, %v; then %#v, %v", first.Val(), first.Err(), r.Val(), r.Err())
	}
}
