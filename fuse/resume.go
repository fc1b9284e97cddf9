package fuse

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"reflect"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// This file has a process go on with the kernel's connection of one that died. docs/decisions/2026-12-25-mounts-outlive-processes.md has the whole story.

// greeting is the kernel's INIT, which it sends once in the life of a mount.
type greeting fuse.InitIn

func (g *greeting) layout(f *fields) {
	for _, v := range []*uint32{&g.Opcode, &g.Major, &g.Minor, &g.MaxReadAhead, &g.Flags, &g.Flags2} {
		integer(f, v)
	}
}

// message is g as the kernel sends it.
func (g greeting) message() []byte {
	g.Length = uint32(binary.Size(g))
	message, _ := binary.Append(nil, binary.NativeEndian, g) // it has numbers alone
	return message
}

// entrust gives the keeper the connection, so that it outlives this process; or tells why not.
//
// It comes after all that this process asks of its own mount: a thread that waits for such an answer cannot even be killed while the connection lasts.
func (f *fileSystem) entrust() error {
	if f.server.KernelSettings().Flags64()&fuse.CAP_HAS_RESEND == 0 {
		return errors.New("it takes Linux 6.9") // requests under way would wait for ever
	}
	f.ledger.begin()
	(*greeting)(f.server.KernelSettings()).layout(f.ledger.blank())
	f.ledger.put(new(cell), ofKernel)
	f.ledger.commit()
	return f.o.Kept.hold(deviceKey, deviceOf(f.server))
}

// deviceOf is the server's /dev/fuse; nil: it was not found. go-fuse gives it to nobody, and to open it here would mean to mount here, with
// fusermount3 and without.
func deviceOf(s *fuse.Server) *os.File {
	v := reflect.ValueOf(s)
	for _, name := range []string{"fuseFD", "file"} {
		if v.Elem().Kind() != reflect.Struct {
			return nil
		}
		if v = v.Elem().FieldByName(name); v.Kind() != reflect.Pointer {
			return nil
		}
	}
	if v.Type() != reflect.TypeFor[*os.File]() {
		return nil
	}
	return (*os.File)(v.UnsafePointer())
}

// resume makes f what its predecessor was, with a server that is yet to serve. finish is to be called beside that.
func (f *fileSystem) resume() (finish func(), err error) {
	kept := f.o.Kept
	r, err := f.restore(kept.lent)
	if err != nil {
		return nil, err
	}
	var g greeting
	r.each(ofKernel, func(_ cell, in *fields) { g.layout(in) })
	if err := f.greet(g, kept.device); err != nil {
		return nil, fmt.Errorf("take the kernel's connection: %w", err)
	}
	for id, file := range r.lent { // they were being lent, or given back
		f.server.UnregisterBackingFd(id)
		kept.drop(id)
		_ = file.Close()
	}
	r.mend()
	// Before the first request is taken, which would be sent again as well.
	if err := notify(kept.device, fuse.NOTIFY_RESEND, nil); err != nil {
		return nil, fmt.Errorf("have the kernel send its requests again: %w", err)
	}
	return r.finish, nil
}

// greet makes f's server. go-fuse begins by waiting for INIT: it gets that from a socket, whose number is then made the device's.
func (f *fileSystem) greet(g greeting, device *os.File) error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(pair[0])
	if _, err := unix.Write(pair[0], g.message()); err != nil {
		return errors.Join(err, unix.Close(pair[1]))
	}
	o := f.o.kernel()
	o.DirectMount = false
	if _, err := fuse.NewServer(f, fmt.Sprintf("/dev/fd/%d", pair[1]), o); err != nil {
		return err
	}
	return unix.Dup3(int(device.Fd()), pair[1], unix.O_CLOEXEC)
}

// notify tells the kernel what go-fuse has no call for.
func notify(device *os.File, code int32, body []byte) error {
	message := append(make([]byte, headBytes, headBytes+len(body)), body...)
	putHead(message, len(message), -code)
	raw, err := device.SyscallConn()
	if err != nil {
		return err
	}
	return send(raw, message)
}
