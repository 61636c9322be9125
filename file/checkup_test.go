package file

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestReadOnlyOpenCreatesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "locks")
	l, err := New(contract.WithReadOnly(t.Context()), Options{Dir: dir})
	expect.OK(t, err)
	for e, err := range lock.List(t.Context(), l, "") {
		t.Errorf("List: %v, %v", e, err)
	}
	expect.OK(t, l.Close())
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory was created (%v)", err)
	}
}

func TestCheckupFindsACorruptCounter(t *testing.T) {
	s := newTestStore(t, t.TempDir())
	patient, ok := any(s).(checkup.Patient)
	if !ok {
		t.Fatal("the store has no checks")
	}
	for _, corrupt := range []bool{false, true} {
		if corrupt {
			expect.OK(t, os.WriteFile(s.counter(0), []byte("garbage"), 0o600))
		}
		all, err := patient.Checkup(t.Context())
		if err != nil || slices.ContainsFunc(all, func(f checkup.Finding) bool { return f.Grave }) != corrupt {
			t.Errorf("corrupt %v: %v, %v", corrupt, all, err)
		}
	}
}
