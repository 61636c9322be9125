//go:build compat

package packaging

import (
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/test/internal/checkout"
)

const module = checkout.Module

var (
	libraries = checkout.Libraries
	command   = checkout.Command
	run       = checkout.Run
	read      = checkout.Read
	write     = checkout.Write
	caught    = checkout.Caught
	must      = expect.OK
)

func TestMain(m *testing.M) {
	testserver.IsolateAWS()
	m.Run()
}

func deploy(t *testing.T, setup string) *catalog.Deployment {
	return catalog.Named(setup).Deploy(t, catalog.Options{NoLogin: true, Tuned: true})
}
