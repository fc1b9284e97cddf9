package sockets

import (
	"net"

	"golang.org/x/sys/unix"
)

// LimitUnsent makes writes to a TCP connection wait while the kernel has about so many bytes that
// it has not sent yet. That does not limit the bytes on their way. It is only advice.
func LimitUnsent(conn net.Conn, bytes int) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}

	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes)
		})
	}
}
