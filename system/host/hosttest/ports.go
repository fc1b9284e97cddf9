package hosttest

import (
	"fmt"
	"math/rand/v2"
	"net"
)

// Test ports are below the kernel's ephemeral range, so that an outgoing connection cannot take one
// while its server is not yet up, or is down on purpose.
const (
	lowestPort   = 10_000
	highestPort  = 32_000
	portAttempts = 200
)

// FreePorts returns the first of n adjacent loopback TCP ports that are currently free. They are
// not reserved, so bind them promptly.
func FreePorts(n int) (int, error) {
	for range portAttempts {
		base := lowestPort + rand.IntN(highestPort-lowestPort-n)
		if allFree(base, n) {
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
