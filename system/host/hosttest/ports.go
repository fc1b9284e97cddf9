package hosttest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
)

// Test ports are below the kernel's ephemeral range, so that an outgoing connection cannot take one
// while its server is not yet up, or is down on purpose.
const (
	lowestPort   = 10_000
	highestPort  = 32_000
	portAttempts = 200
	maxRecent    = 256
)

// recent holds the last maxRecent ports that FreePorts returned, which may not be bound yet.
var recent struct {
	sync.Mutex
	ports []int
}

// FreePorts returns the first of n adjacent loopback TCP ports that are currently free. They are
// not reserved against other processes, so bind them promptly.
func FreePorts(n int) (int, error) {
	recent.Lock()
	defer recent.Unlock()
	for range portAttempts {
		base := lowestPort + rand.IntN(highestPort-lowestPort-n)
		taken := slices.ContainsFunc(recent.ports, func(port int) bool { return base <= port && port < base+n })
		if !taken && allFree(base, n) {
			for i := range n {
				recent.ports = append(recent.ports, base+i)
			}
			recent.ports = recent.ports[max(len(recent.ports)-maxRecent, 0):]
			return base, nil
		}
	}
	return 0, fmt.Errorf("no %d adjacent free ports between %d and %d", n, lowestPort, highestPort)
}

// allFree reports whether all n ports from base can be bound.
func allFree(base, n int) bool {
	for i := range n {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base+i))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}
