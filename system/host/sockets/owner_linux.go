package sockets

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file finds the owner of a TCP socket with sock_diag(7), which needs no privileges.

// socketID is struct inet_diag_sockid. Ports and addresses are in network byte order.
type socketID struct {
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	Interface             uint32
	Cookie                [2]uint32
}

// diagRequest is a netlink message with a struct inet_diag_req_v2.
type diagRequest struct {
	unix.NlMsghdr
	Family, Protocol, _, _ uint8
	States                 uint32
	ID                     socketID
}

// diagResponse is a netlink message with a struct inet_diag_msg.
type diagResponse struct {
	unix.NlMsghdr
	Family, State, _, _ uint8
	ID                  socketID
	_, _, _, UID, Inode uint32
}

// Owner implements Stack.
func (Kernel) Owner(local, remote *net.TCPAddr) (int, error) {
	if remote == nil {
		return socketOwner(local, &net.TCPAddr{IP: local.IP}, unix.BPF_TCP_LISTEN)
	}
	return socketOwner(local, remote, unix.BPF_TCP_ESTABLISHED)
}

func socketOwner(local, remote *net.TCPAddr, state uint8) (int, error) {
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: 1 << state}
	q.NlMsghdr = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	from, to := local.IP, remote.IP
	if from.To4() != nil {
		q.Family = unix.AF_INET
		from = from.To4()
		to = to.To4()
	}

	copy(q.ID.Local[:], from)
	copy(q.ID.Remote[:], to)
	binary.BigEndian.PutUint16(q.ID.LocalPort[:], uint16(local.Port))
	binary.BigEndian.PutUint16(q.ID.RemotePort[:], uint16(remote.Port))
	q.ID.Cookie = [2]uint32{^uint32(0), ^uint32(0)} // INET_DIAG_NOCOOKIE
	response, err := askKernel(q)
	if err != nil {
		return 0, fmt.Errorf("sock_diag: %w", err)
	}

	// The kernel reports user 0 for a socket that its process has closed. A caller could otherwise
	// become root by sending a request and closing the connection at once.
	if response.State != state || response.Inode == 0 {
		return 0, errors.New("the socket is closed")
	}
	return int(response.UID), nil
}

func askKernel(q diagRequest) (response diagResponse, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return response, err
	}
	defer unix.Close(fd)

	request, _ := binary.Append(nil, binary.NativeEndian, q) // q has a fixed size.
	if err := unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return response, err
	}

	buf := make([]byte, 1024)
	_, sender, err := unix.Recvfrom(fd, buf, unix.MSG_DONTWAIT) // The kernel has responded within Sendto.
	if err != nil {
		return response, err
	} else if from, ok := sender.(*unix.SockaddrNetlink); !ok || from.Pid != 0 {
		return response, errors.New("the response is not from the kernel")
	}

	if _, err = binary.Decode(buf, binary.NativeEndian, &response); response.Type == unix.NLMSG_ERROR {
		err = syscall.Errno(-int32(binary.NativeEndian.Uint32(buf[unix.SizeofNlMsghdr:])))
	}
	return response, err
}
