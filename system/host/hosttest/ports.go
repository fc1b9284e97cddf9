package hosttest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"

	"github.com/forebay/forebay/system/testenv"
)

// Test ports are below the kernel's ephemeral range, so that an outgoing connection cannot take one
// while its server is not yet up, or is down on purpose.
const (
	lowestPort   = 10_000
	highestPort  = 32_000
	blockPorts   = 200
	portAttempts = 500
	// maxBlocks limits the blocks that one process reserves. Beyond it, the oldest is released.
	maxBlocks = 12
)

// reserved holds this process's blocks of ports. A process reserves a block by binding its first
// port for UDP, which leaves the TCP ports free and ends with the process.
var reserved struct {
	sync.Mutex
	blocks    []net.PacketConn // oldest first
	next, end int              // the unused part of the newest block
}

// FreePorts returns the first of n adjacent loopback TCP ports that are currently free. n must be
// below 200. No other call, in this or another process, returns them until this process has taken
// more than a thousand further ports. In virtual time, the ports are those of the in-memory
// network.
func FreePorts(n int) (int, error) {
	if testenv.IsVirtual() {
		return testenv.VirtualPorts(n), nil
	}

	reserved.Lock()
	defer reserved.Unlock()

	for range portAttempts {
		if reserved.next+n > reserved.end {
			reserveBlock()
			continue
		}

		base := reserved.next
		reserved.next += n
		if allFree(base, n) {
			return base, nil
		}
	}
	return 0, fmt.Errorf("no %d adjacent free ports between %d and %d", n, lowestPort, highestPort)
}

// reserveBlock reserves a random block, unless that block is taken.
func reserveBlock() {
	first := lowestPort + blockPorts*rand.IntN((highestPort-lowestPort)/blockPorts)
	block, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.1:%d", first))
	if err != nil {
		return
	}

	reserved.next, reserved.end = first+1, first+blockPorts
	reserved.blocks = append(reserved.blocks, block)
	if len(reserved.blocks) > maxBlocks {
		_ = reserved.blocks[0].Close()
		reserved.blocks = reserved.blocks[1:]
	}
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
