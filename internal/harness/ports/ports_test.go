package ports

import "testing"

func TestReserve_PortIsSkippedUntilReleased(t *testing.T) {
	reserveFrom := func(start int) int {
		t.Helper()
		lastPort.Store(uint32(start-portMin) - portStep)
		port, err := Reserve(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { Release(port) })
		return port
	}
	port := reserveFrom(portMin)
	if reserveFrom(port) == port {
		t.Errorf("port %d was reserved twice", port)
	}
	Release(port)
	if got := reserveFrom(port); got != port {
		t.Errorf("got port %d, want the released %d", got, port)
	}
}
