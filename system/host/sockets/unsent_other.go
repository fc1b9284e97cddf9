//go:build !linux

package sockets

import "net"

// LimitUnsent does nothing on this system.
func LimitUnsent(net.Conn, int) {}
