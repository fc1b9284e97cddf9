package cluster

import (
	"runtime"
	"testing"
)

// TestMain makes garbage collection rare while the heap is small. Simulations allocate heavily, and
// keep little. Unlike a higher GOGC, the ballast does not multiply the memory of the large tests.
func TestMain(m *testing.M) {
	ballast := make([]byte, 128<<20)
	m.Run()
	runtime.KeepAlive(ballast)
}
