package ops

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/wiring"
)

// This file has the operations that check the contract of the sync interval "auto". Another program
// changes a store that one user reads. The store has a mount of its own, because the lookups of all
// users together could be bulk work on a tree that they share.

var (
	probeBulkOpen   = host.NewProbe("an epoch opens a file without asking the under store")
	probeBesideBulk = host.NewProbe("a checkpoint is read beside bulk work")
	probeBulkList   = host.NewProbe("a changed directory is listed during bulk work")
	probeBulkMarker = host.NewProbe("a new marker is found during bulk work")
)

const (
	// The data set has shards directories. Most data sets are just large enough for bulk work, and
	// some so large that it survives a pause.
	shards          = 20
	smallShardFiles = 8
	largeShardFiles = 105

	// maxEpochAge is how old the result of bulk work may be. Clocks may run slow.
	maxEpochAge = dfs.MaxAutoSync * 5 / 4
	// outageTail is how long the leader may take to learn that an outage has ended.
	outageTail = 5 * time.Second
)

// watcher is a user that reads its user.ForeignStore.
type watcher struct {
	*user.User
	*user.ForeignStore
	process *process // if not nil, it makes the calls instead of the user's client
	inBulk  bool     // the last open of the epoch cost no request
}

// watch returns an operation that runs do with the user's client.
func watch(do func(*watcher, context.Context) error) Operation {
	return func(ctx context.Context, u *user.User) error { return (&watcher{User: u}).run(ctx, dfs.Root, do) }
}

// watch runs external-checkpoint or external-epoch with system calls.
func (p *process) watch(ctx context.Context) error {
	do := (*watcher).readCheckpoints
	if p.Rand.IntN(2) == 0 {
		do = (*watcher).duringEpoch
	}
	return (&watcher{User: p.User, process: p}).run(ctx, state.FUSERoot, do)
}

// run calls do on the user's store below parent, which it mounts first if necessary.
func (w *watcher) run(ctx context.Context, parent dfs.Path, do func(*watcher, context.Context) error) error {
	if level, _ := wiring.Consistency(&w.Run.Settings.Client); level == client.Stale {
		return nil
	}

	w.ForeignStore = w.ForeignStores[parent]
	if w.ForeignStore == nil {
		if err := w.mount(ctx, parent); err != nil {
			return err
		}
		w.ForeignStores[parent] = w.ForeignStore
	}
	return do(w, ctx)
}

// mount creates a store with a data set, and mounts it below parent.
func (w *watcher) mount(ctx context.Context, parent dfs.Path) error {
	name := "foreign-" + w.Scratch().Name()
	s, uri, err := w.Run.AddStore(name)
	if err != nil {
		return err
	}
	if w.Run.Spec.Store.Bucket {
		s.MakeBucket()
	}

	w.ForeignStore = &user.ForeignStore{
		Store: s, Path: parent.Join(name), History: oracle.Freshness{Log: w.Run.Violations},
		ShardFiles: smallShardFiles, DataRequests: s.CountBelow("data"),
	}
	if w.Rand.IntN(8) == 0 {
		w.ShardFiles = largeShardFiles
	}

	for i := range shards * w.ShardFiles {
		w.put(w.shard(i % shards).Join(fmt.Sprint(i / shards)))
	}
	return admin.For(w.Client).Mount(ctx, admin.Mount{Path: w.Path, URI: uri, SyncInterval: dfs.SyncAuto})
}

func (w *watcher) shard(i int) dfs.Path { return w.Path.Join("data").Join(fmt.Sprint(i)) }

func (w *watcher) anyFileOf(shard dfs.Path) dfs.Path {
	return shard.Join(fmt.Sprint(w.Rand.IntN(w.ShardFiles)))
}

func (w *watcher) key(p dfs.Path) string { return strings.TrimPrefix(string(p), string(w.Path)+"/") }

// put has the other program write p.
func (w *watcher) put(p dfs.Path) {
	c := w.History.Write(p)
	if err := w.Store.Put(w.key(p), c.ID(), c.Size); err != nil {
		w.Run.Violations.Report("foreign", "%s: another program cannot write %s: %v", w, p, err)
	}
}

// change has the other program write or remove p.
func (w *watcher) change(p dfs.Path) {
	if w.Rand.IntN(3) > 0 {
		w.put(p)
		return
	}
	w.History.Remove(p)
	w.Store.RemoveAll(w.key(p))
}

// String names the watcher in violations.
func (w *watcher) String() string {
	if w.process != nil {
		return w.process.String()
	}
	return fmt.Sprintf("client %d", w.ID)
}

func (w *watcher) sleep(ctx context.Context, least, most time.Duration) error {
	return w.Node.Sleep(ctx, least+time.Duration(w.Rand.Int64N(int64(most-least))))
}

// alongside starts to repeat step in another goroutine. stop waits for its end, and returns the
// error that has ended it early.
func (w *watcher) alongside(step func() error) (stop func() error) {
	var err error
	stopped := false
	ended := w.Node.NewEvent()
	w.Node.Go("alongside", func() {
		defer ended.Set()
		for !stopped && err == nil {
			err = step()
		}
	})

	return func() error {
		stopped = true
		_ = ended.Wait(context.Background()) // That context never ends.
		return err
	}
}

// readCheckpoints opens and lists a few names while the other program changes them. Each call must
// see the changes before it. Two goroutines make calls, so that they share requests to the store.
func (w *watcher) readCheckpoints(ctx context.Context) error {
	call := func() (err error) {
		dir := w.Path.Join("checkpoints").Join(fmt.Sprint(w.Rand.IntN(2)))
		p := dir.Join(fmt.Sprint(w.Rand.IntN(3)))
		if w.Rand.IntN(2) == 0 {
			w.change(p)
		}

		if w.inBulk {
			probeBesideBulk.Reached(w.Node)
		}
		if w.Rand.IntN(3) == 0 {
			err = w.list(ctx, "listing", dir)
		} else {
			_, err = w.open(ctx, "open", p, w.History.Now())
		}
		return cmp.Or(err, w.sleep(ctx, 0, time.Millisecond<<w.Rand.IntN(7)))
	}

	var err error
	stop := w.alongside(call)
	for i := 0; i < 10 && err == nil; i++ {
		err = call()
	}
	return cmp.Or(err, stop())
}

// duringEpoch opens random files of the data set in quick succession. Once that has had time to
// become bulk work, the same client does something that must be exact all the same.
func (w *watcher) duringEpoch(ctx context.Context) error {
	stop := w.alongside(func() error {
		requests := *w.DataRequests
		found, err := w.open(ctx, "epoch", w.anyFileOf(w.shard(w.Rand.IntN(shards))), w.History.Ago(maxEpochAge))
		w.inBulk = found && *w.DataRequests == requests
		if w.inBulk {
			probeBulkOpen.Reached(w.Node)
		}
		return cmp.Or(err, w.sleep(ctx, 10*time.Millisecond, 40*time.Millisecond))
	})

	// The pause also keeps successive listings from being one walk.
	err := w.sleep(ctx, time.Second, 1500*time.Millisecond)
	if err == nil {
		// Nothing but the sync interval reveals a change in the first shard.
		w.put(w.anyFileOf(w.shard(0)))
		shard := w.shard(1 + w.Rand.IntN(shards-1))
		switch w.Rand.IntN(3) {
		case 0:
			err = w.readCheckpoints(ctx)
		case 1:
			err = w.listChanged(ctx, shard)
		case 2:
			err = w.followMarker(ctx, shard)
		}
	}
	return cmp.Or(err, stop())
}

// listChanged lists a directory of the data set after a change. No listing is bulk work.
func (w *watcher) listChanged(ctx context.Context, shard dfs.Path) error {
	if w.inBulk {
		probeBulkList.Reached(w.Node)
	}
	w.change(w.anyFileOf(shard))
	w.change(shard.Join("extra"))
	return w.list(ctx, "listing in bulk work", shard)
}

// followMarker has the other program change files of the data set, and then write a marker beside
// them. Bulk work may miss the marker. But a reader that has seen it must see those changes.
func (w *watcher) followMarker(ctx context.Context, shard dfs.Path) error {
	files := []dfs.Path{w.anyFileOf(shard), w.anyFileOf(shard), shard.Join("extra")}
	for _, p := range files { // The client has them cached, if it can.
		if _, err := w.open(ctx, "epoch", p, w.History.Ago(maxEpochAge)); err != nil {
			return err
		}
	}

	for _, p := range files {
		w.change(p)
	}
	w.Seq++
	marker := shard.Join(fmt.Sprint("done-", w.Seq))
	w.put(marker)

	inBulk := w.inBulk
	if found, err := w.open(ctx, "epoch", marker, w.History.Ago(maxEpochAge)); !found {
		return err
	}
	if inBulk {
		probeBulkMarker.Reached(w.Node)
	}

	for _, p := range files {
		if _, err := w.open(ctx, "open after "+marker.Name(), p, w.History.Now()); err != nil {
			return err
		}
	}
	return nil
}

// open opens p, and checks that the result is no older than since, unless the store may be away.
// Some calls also read the file. The others show a stale status that a read would have corrected.
func (w *watcher) open(ctx context.Context, call string, p dfs.Path, since oracle.Moment) (found bool, _ error) {
	began := w.Run.World.Sched.Elapsed()
	length, data, err := w.fetch(ctx, p, w.Rand.IntN(4) == 0)
	switch {
	case isMissing(err):
		length = oracle.Missing
	case err != nil:
		return false, ignoreChanged(err)
	case data != nil && !bytes.Equal(data, oracle.Content{Name: p, Size: length}.Bytes()):
		w.Run.Violations.Report("contents", "%s: %s has %d bytes that were never written", w, p, length)
	}

	if w.outageSince(began) {
		since = 0
	}
	w.History.CheckOpen(fmt.Sprint(w, ": ", call), p, since, length)
	return err == nil, nil
}

// outageSince reports whether the store may have seemed away at any time since t.
func (w *watcher) outageSince(t time.Duration) bool {
	return !w.Run.StoreHealthySince(t-outageTail) || !w.Run.Spec.Store.Unlimited()
}

// fetch returns the length of p and, with read, its content.
func (w *watcher) fetch(ctx context.Context, p dfs.Path, read bool) (length int64, data []byte, err error) {
	switch {
	case read && w.process != nil:
		data, err = w.process.readFile(fuseName(p))
	case read:
		data, err = w.Client.ReadFile(ctx, string(p))
	case w.process != nil:
		err = w.process.withFile(fuseName(p), syscall.O_RDONLY, func(f *kernel.File) (err error) {
			length, err = f.Size()
			return err
		})
		return length, nil, err
	default:
		f, err := w.Client.Open(ctx, string(p))
		if err != nil {
			return 0, nil, err
		}
		return f.Status().Length, nil, f.Close()
	}
	return int64(len(data)), data, err
}

// list checks a listing of dir. Not even an outage excuses old names. It only excuses a directory
// that is reported missing, like any other missing name.
func (w *watcher) list(ctx context.Context, call string, dir dfs.Path) (err error) {
	var names []string
	since := w.History.Now()
	began := w.Run.World.Sched.Elapsed()

	if w.process != nil {
		names, err = w.process.listNames(fuseName(dir))
	} else {
		names, err = listNames(ctx, w.User, dir)
	}

	if err != nil && !isMissing(err) {
		return ignoreChanged(err)
	}
	if err != nil && w.outageSince(began) {
		return nil
	}

	w.History.CheckListing(fmt.Sprint(w, ": ", call), dir, since, names)
	return nil
}

// listNames returns the names in a directory.
func (p *process) listNames(name string) (names []string, _ error) {
	dir, err := p.OpenDirectory(name)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	for {
		entries, err := dir.Read(maxEntriesPerRead)
		if len(entries) == 0 {
			return names, err
		}
		for _, e := range entries {
			if e.Name != "." && e.Name != ".." {
				names = append(names, e.Name)
			}
		}
	}
}

// fuseName is the inverse of state.FUSEPath.
func fuseName(p dfs.Path) string { return string(p[len(state.FUSERoot)+1:]) }

func isMissing(err error) bool {
	return errors.Is(err, syscall.ENOENT) || dfs.IsKind(err, dfs.NotFound)
}

// ignoreChanged returns nil for the errors of a call whose file has changed after it was opened.
func ignoreChanged(err error) error {
	if dfs.IsKind(err, dfs.Stale) {
		return nil
	}
	return ignoreReplaced(err)
}
