package ops

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

const (
	// broadcastBytes is the length of the smallest file that three readers make hot.
	broadcastBytes = 4 * dfs.PageSizeBytes
	// remoteReaders is the number of readers that have no worker on their machine.
	remoteReaders = 3
)

// audience is the state of one operation in which several clients read one file at once.
type audience struct {
	*user.User
	file    oracle.Broadcast
	readers []*audienceReader
}

type audienceReader struct {
	crashed func() bool
	done    bool
	err     error
}

// broadcast has clients on the workers' nodes and on the user's read a cold file at once. In half
// of the calls, the user changes the file meanwhile.
func broadcast(ctx context.Context, u *user.User) error {
	size := 1 + u.Rand.Int64N(100<<10) // Only a buggify point makes so small a file hot.
	if u.Rand.IntN(3) > 0 {
		size += broadcastBytes
	}

	f := u.NewFile(u.Scratch().Join("model"), size)
	if err := u.Run.Cluster.Store.Put(state.StorePath(f.Name), f.ID(), size); err != nil {
		return err
	}

	s, err := u.Client.Stat(ctx, string(f.Name), client.WithSyncInterval(0))
	if err != nil {
		return err
	}

	a := &audience{User: u, file: oracle.Broadcast{Log: u.Run.Violations, Version: s.File(), Content: f.Content}}
	fetched := u.Run.Cluster.Store.CountReadBytes(state.StorePath(f.Name))
	a.startReaders()

	undisturbed := u.Rand.IntN(2) == 0
	if !undisturbed {
		err = a.disturb(ctx)
	}
	if err := cmp.Or(err, a.wait(ctx)); err != nil {
		return err
	}

	if undisturbed && u.Run.MustSucceed() {
		a.file.CheckFetched(*fetched)
	}
	if u.Rand.IntN(3) == 0 { // Leave some copies for handovers and the final check.
		return nil
	}
	return ignoreRejection(u.Client.Remove(ctx, string(f.Name), client.RemoveOptions{}))
}

func (a *audience) startReaders() {
	for range remoteReaders {
		a.startReader(a.Node, func() bool { return false })
	}

	c := a.Run.Cluster
	for i, n := range c.Workers {
		if w := c.Worker(i); w != nil && a.Rand.IntN(4) > 0 {
			a.startReader(n, func() bool { return c.Worker(i) != w })
		}
	}
}

func (a *audience) startReader(n *world.Node, crashed func() bool) {
	r := &audienceReader{crashed: crashed}
	a.readers = append(a.readers, r)
	delay := a.delay()
	bufferBytes := []int{64 << 10, 300_000, dfs.PageSizeBytes}[a.Rand.IntN(3)]
	sequential := a.Rand.IntN(2) == 0

	n.Go("broadcast-reader", func() {
		ctx, cancel := n.WithTimeout(context.Background(), user.OperationTimeout)
		defer cancel()

		_ = n.Sleep(ctx, delay) // The read fails if ctx has ended.
		r.err = a.read(ctx, n, bufferBytes, sequential)
		r.done = true
	})
}

// delay returns a random time of up to 256 ms, which is usually much shorter.
func (a *audience) delay() time.Duration {
	return time.Duration(a.Rand.Int64N(int64(time.Millisecond) << a.Rand.IntN(9)))
}

// read reads and checks the whole file with a new client on n.
func (a *audience) read(ctx context.Context, n *world.Node, bufferBytes int, sequential bool) error {
	c, err := a.Run.Cluster.Client(n)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // It has written nothing.

	f, err := c.Open(ctx, string(a.file.Content.Name))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	check := a.file.NewReader(n.Name())
	buffer := make([]byte, bufferBytes)
	for offset := int64(0); offset < a.file.Content.Size; offset += int64(len(buffer)) {
		var got int
		if sequential {
			got, err = io.ReadFull(f, buffer[:min(int64(len(buffer)), a.file.Content.Size-offset)])
		} else {
			got, err = f.ReadAt(buffer, offset)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		check(f.Status().File(), buffer[:got], offset, int64(len(buffer)))
	}
	return nil
}

// disturb frees, pins or replaces the file.
func (a *audience) disturb(ctx context.Context) error {
	if err := a.Node.Sleep(ctx, a.delay()); err != nil {
		return err
	}

	p := a.file.Content.Name
	next := a.NewFile(p, a.file.Content.Size)
	switch a.Rand.IntN(4) {
	case 0:
		_, err := a.Client.Free(ctx, string(p), client.FreeOptions{})
		return err
	case 1:
		return a.Client.Pin(ctx, string(p))
	case 2:
		a.file.Replacement = &next.Content
		return a.Put(ctx, p, next, client.WithOverwrite())
	}

	a.file.Replacement = &next.Content
	return a.Run.Cluster.Store.Put(state.StorePath(p), next.ID(), next.Size)
}

// wait waits for the readers, and returns the first error that a replacement does not explain.
func (a *audience) wait(ctx context.Context) (failure error) {
	for _, r := range a.readers {
		for !r.done && !r.crashed() {
			if err := a.Node.Sleep(ctx, 50*time.Millisecond); err != nil {
				return err
			}
		}
		failure = cmp.Or(failure, a.file.CheckError(r.err))
	}
	return failure
}
