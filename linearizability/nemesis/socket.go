package nemesis

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// socketID is struct inet_diag_sockid; see sock_diag(7). Ports and addresses are big-endian.
type socketID struct {
	SourcePort, DestinationPort [2]byte
	Source, Destination         [16]byte
	Interface                   uint32
	Cookie                      [2]uint32
}

// diagRequest is a netlink message with a struct inet_diag_req_v2.
type diagRequest struct {
	Header           unix.NlMsghdr
	Family, Protocol uint8
	_                [2]uint8
	States           uint32
	ID               socketID
}

// diagResponse is a netlink message with a struct inet_diag_msg.
type diagResponse struct {
	Header unix.NlMsghdr
	_      [4]uint8
	ID     socketID
	_      [4]uint32
	Inode  uint32
}

// peerSocket returns the link target in /proc/PID/fd of the socket at the other end of c, which
// must be a TCP connection on IPv4 loopback. It asks the kernel for that one socket, because
// reading /proc/net/tcp takes about 10 ms.
func peerSocket(c net.Conn) (string, error) {
	const anyValue = ^uint32(0)
	peer := c.RemoteAddr().(*net.TCPAddr)
	own := c.LocalAddr().(*net.TCPAddr)

	id := socketID{Cookie: [2]uint32{anyValue, anyValue}}
	binary.BigEndian.PutUint16(id.SourcePort[:], peer.AddrPort().Port())
	binary.BigEndian.PutUint16(id.DestinationPort[:], own.AddrPort().Port())
	copy(id.Source[:], peer.IP.To4())
	copy(id.Destination[:], own.IP.To4())

	request := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: anyValue, ID: id}
	request.Header = unix.NlMsghdr{
		Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST,
	}

	response, err := askKernel(request)
	if err != nil {
		return "", err
	}
	if response.Header.Type != unix.SOCK_DIAG_BY_FAMILY || response.Inode == 0 {
		return "", errors.New("the peer has closed its socket")
	}
	return fmt.Sprintf("socket:[%d]", response.Inode), nil
}

func askKernel(request diagRequest) (response diagResponse, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return response, err
	}

	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()

	if err := binary.Write(kernel, binary.NativeEndian, request); err != nil {
		return response, err
	}

	message := make([]byte, os.Getpagesize())
	if _, err := kernel.Read(message); err != nil {
		return response, err
	}
	err = binary.Read(bytes.NewReader(message), binary.NativeEndian, &response)
	return response, err
}

// owns reports whether a process has a descriptor of the socket.
func owns(pid int, socket string) bool {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, f := range files {
		if to, err := os.Readlink(f); err == nil && to == socket {
			return true
		}
	}
	return false
}
