//go:build !linux

package sockets

import (
	"errors"
	"net"
)

// Owner implements Stack. It works only on Linux.
func (Kernel) Owner(_, _ *net.TCPAddr) (int, error) { return 0, errors.ErrUnsupported }
