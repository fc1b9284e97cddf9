// Package interrupt lets signals end the requests that can wait for a long time. Without a kernel,
// the channel that reports an interrupt is nil, and the package starts no goroutine.
package interrupt

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/signals"
	"github.com/forebay/forebay/system/host"
)

// signalPollInterval is how often an interrupted flush checks its caller's signals. The kernel
// reports only the first signal.
const signalPollInterval = 100 * time.Millisecond

// Flush calls flush, a method of h. It returns EINTR if the calling thread is told to
// terminate meanwhile, and the flush then continues in the background. Other signals are ignored,
// because few applications handle EINTR from close(2) or fsync(2).
func Flush(h *content.Handle, flush func() error, thread uint32, interrupted <-chan struct{}) error {
	if interrupted == nil { // There is no kernel.
		return flush()
	}
	if h.StillInterrupted() && isExiting(thread) {
		return syscall.EINTR
	}

	done := make(chan error, 1)
	go func() {
		host.GrowStack()
		done <- flush()
	}()

	select {
	case err := <-done:
		return err
	case <-interrupted:
	}

	for {
		select {
		case err := <-done:
			return err
		case <-time.After(signalPollInterval):
		}
		if signals.Terminating(thread) {
			h.Interrupt()
			return syscall.EINTR
		}
	}
}

// Context returns a context that ends when either channel is closed.
func Context(interrupted, disconnected <-chan struct{}) (context.Context, context.CancelFunc) {
	if interrupted == nil { // There is no kernel.
		return context.Background(), func() {}
	}

	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		select {
		case <-disconnected:
		case <-interrupted:
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// isExiting reports whether a thread is closing its files because its process has ended.
func isExiting(thread uint32) bool {
	const flagsField, exiting = 6, 0x4 // counted from the end of the command's name; PF_EXITING
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", thread))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= flagsField {
		return false
	}
	flags, _ := strconv.ParseUint(fields[flagsField], 10, 64)
	return flags&exiting != 0
}
