package roundtrips

import (
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestMain(m *testing.M) {
	expect.LongTestsByName()
	m.Run()
}
