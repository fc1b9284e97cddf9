package server

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"math"
	"runtime/debug"
	"slices"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// directOpcodes lists the requests of which reading a file consists. They bypass go-fuse, which
// allocates a kilobyte and a channel for each request: half of all garbage in an epoch over small
// files. Their handlers get no channel for interrupts, and use none.
var directOpcodes = []uint32{opLookup, opGetattr, opOpen, opRead, opRelease}

// The file through which go-fuse keeps the Go runtime from polling the mount.
const (
	pollNode = math.MaxUint64
	pollName = ".go-fuse-epoll-hack"
)

// dispatcher passes requests to a file system.
type dispatcher struct {
	fs    fuse.RawFileSystem
	other handler // for the requests that are not direct
	log   *slog.Logger
}

// handle is a handler. The request and the reply have one buffer each, aligned to eight bytes.
func (d *dispatcher) handle(in, out [][]byte) (int, fuse.Status) {
	request, reply := in[0], out[0]
	header := as[fuse.InHeader](request)
	if header.NodeId == pollNode || !slices.Contains(directOpcodes, header.Opcode) {
		return d.other(in, out)
	}

	length, status, handled := d.call(header, request, reply[headerBytes:])
	switch {
	case !handled:
		return d.other(in, out)
	case !status.Ok():
		length = 0
	}

	binary.NativeEndian.PutUint64(reply[8:], header.Unique)
	return putHeader(reply, headerBytes+length, -int32(status)), fuse.OK
}

// call calls the file system, and returns the length of the reply's body. It leaves a request that
// is too short to go-fuse.
func (d *dispatcher) call(header *fuse.InHeader, request, body []byte) (length int, status fuse.Status, handled bool) {
	defer func() {
		if r := recover(); r != nil {
			d.log.Error("a FUSE request has panicked", "panic", r, "stack", string(debug.Stack()))
			status, handled = fuse.EIO, true
		}
	}()

	switch op := header.Opcode; {
	case op == opLookup:
		name, _, _ := bytes.Cut(request[sizeOf[fuse.InHeader]():], []byte{0})
		if string(name) == pollName {
			return 0, 0, false
		}
		return sizeOf[fuse.EntryOut](), d.fs.Lookup(nil, header, string(name), zeroed[fuse.EntryOut](body)), true
	case op == opGetattr && len(request) >= sizeOf[fuse.GetAttrIn]():
		return sizeOf[fuse.AttrOut](), d.fs.GetAttr(nil, as[fuse.GetAttrIn](request), zeroed[fuse.AttrOut](body)), true
	case op == opOpen && len(request) >= sizeOf[fuse.OpenIn]():
		return sizeOf[fuse.OpenOut](), d.fs.Open(nil, as[fuse.OpenIn](request), zeroed[fuse.OpenOut](body)), true
	case op == opRead && len(request) >= sizeOf[fuse.ReadIn]():
		length, status = d.read(as[fuse.ReadIn](request), body[:payloadBytes(op, request)])
		return length, status, true
	case op == opRelease && len(request) >= sizeOf[fuse.ReleaseIn]():
		d.fs.Release(nil, as[fuse.ReleaseIn](request))
		return 0, fuse.OK, true
	}
	return 0, 0, false
}

func (d *dispatcher) read(in *fuse.ReadIn, body []byte) (int, fuse.Status) {
	result, status := d.fs.Read(nil, in, body)
	if !status.Ok() {
		return 0, status
	}
	defer result.Done()

	data, status := result.Bytes(body)
	return copy(body, data), status // They are usually the same memory, and then nothing is copied.
}

func sizeOf[T any]() int {
	var zero T
	return int(unsafe.Sizeof(zero))
}

// as returns the start of a message as a T. It panics if the message is too short.
func as[T any](message []byte) *T { return (*T)(unsafe.Pointer(&message[:sizeOf[T]()][0])) }

func zeroed[T any](message []byte) *T {
	clear(message[:sizeOf[T]()])
	return as[T](message)
}
