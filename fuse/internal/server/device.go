package server

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// deviceIO reads and writes /dev/fuse for one goroutine. Its functions are made once, because
// passing a closure to syscall.RawConn costs three allocations.
type deviceIO struct {
	device      syscall.RawConn
	read, write func(fd uintptr)

	// The argument and the results of the call in progress.
	buffer [1][]byte
	n      int
	err    error
}

func newDeviceIO(device syscall.RawConn) *deviceIO {
	d := &deviceIO{device: device}
	d.read = func(fd uintptr) {
		// These errors affect a single request. All others end the connection.
		for d.err = syscall.EINTR; d.err == syscall.EINTR || d.err == syscall.ENOENT || d.err == syscall.ENOMEM; {
			d.n, d.err = syscall.Read(int(fd), d.buffer[0])
		}
	}

	d.write = func(fd uintptr) {
		for d.err = syscall.EINTR; d.err == syscall.EINTR; {
			d.n, d.err = unix.Writev(int(fd), d.buffer[:])
		}
	}
	return d
}

func (d *deviceIO) call(f func(fd uintptr), buffer []byte) (int, error) {
	d.buffer[0] = buffer
	d.n = 0
	d.err = nil
	closed := d.device.Control(f)
	d.buffer[0] = nil
	return d.n, errors.Join(closed, d.err)
}

// receive blocks for the next request, and returns its length.
func (d *deviceIO) receive(buffer []byte) (int, error) { return d.call(d.read, buffer) }

// send writes one message to the kernel, and may block. It avoids os.File.Write, which serializes
// writers. It uses writev(2) because the supervisor checks for that system call to detect a killed
// daemon that is stuck in a notification.
func (d *deviceIO) send(message []byte) error {
	_, err := d.call(d.write, message)
	return err
}
