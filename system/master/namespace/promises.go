package namespace

import (
	"context"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/promise"
)

// Promise has the evaluator and its machine heed what t has promised: changes break promises as they are applied, and a ticket's wait goes
// on until those who were promised otherwise have forgotten it. It is called before the first request is evaluated.
// Without a table nothing is promised, and no mutation waits for anybody.
func (e *Evaluator) Promise(t *promise.Table) {
	e.promises = t
	e.m.promises.Store(t)
}

// breakPromises tells t what an entry has changed. The machine's lock is held for writing: nobody has read the new state yet.
// It says where something has changed and never what is there now: clients forget, and ask again if they still want to know. Effects on other
// tables than that of inodes show in no status.
func (m *Machine) breakPromises(t *promise.Table, effects []effect, mountsChanged bool) {
	if mountsChanged { // what a path is depends on where its mount lies
		t.ChangedAll()
	}
	changes := m.changes[:0]
	for i := range effects {
		e := &effects[i]
		switch e.kind {
		case effectPutInode, effectDeleteInode:
			changes = append(changes, promise.Change{Place: e.place(), Dir: e.kind == effectPutInode && (e.inode == nil || e.inode.IsDir())})
		case effectPutRecord:
			if at, ok := m.placeOf(e); ok {
				changes = append(changes, promise.Change{Place: at, Count: true, Times: e.table == inodestore.TableDirTimes})
			}
		}
		// One operation may change several places, as a rename does. A client has to hear of all of them together, or it could see half of it.
		if e.last || i == len(effects)-1 {
			if t.RecallingTrees() {
				changes = m.appendAbove(changes)
			}
			t.Changed(changes)
			clear(changes) // they are kept for the next entry, and must not keep the names of this one alive
			changes = changes[:0]
		}
	}
	m.changes = changes
}

// appendAbove adds the directories on the way to what an operation has changed, as they lie now.
func (m *Machine) appendAbove(changes []promise.Change) []promise.Change {
	seen := map[dfs.InodeID]bool{0: true}
	for i := 0; i < len(changes); i++ {
		if dir := changes[i].Parent; !seen[dir] {
			seen[dir] = true
			if at, ok := m.placeOfDir(idKey(uint64(dir))); ok {
				changes = append(changes, promise.Change{Place: at, Above: true})
			}
		}
	}
	return changes
}

// told returns when nobody is left who may still go by what the mutation has changed. What it changed is unknown of a mutation that came again,
// and one without a change may rest on somebody else's: both wait for all.
// It is called when the mutation is applied. breakPromises has begun the recalls by then, under the lock, so that none can be missed here. The
// table's lock is taken only while some recall is under way, which is seldom: this is on the way of every mutation.
func (t *Ticket) told(ctx context.Context) error {
	if t.e == nil || t.e.promises == nil || !t.e.promises.Recalling() {
		return nil
	}
	if t.Replayed || t.first == t.end {
		return t.e.promises.All().Wait(ctx)
	}
	var places []promise.Place
	for _, e := range t.batch.effects[t.first:t.end] {
		switch e.kind {
		case effectPutInode, effectDeleteInode:
			places = append(places, e.place())
		case effectPutRecord:
			if e.table == inodestore.TableDirTimes {
				continue // the entry that changed stands for its directory
			}
			if at, ok := t.e.m.placeOf(&e); ok {
				places = append(places, at)
			}
		}
	}
	return t.e.promises.At(places, 0).Wait(ctx)
}

// Way lists the places that p leads through, as far as there is something, and its own. The root's comes first.
// The first name that is missing is among them. Who hears that there is nothing has to wait, too, for those who were promised that there is
// something.
func Way(r inodestore.Reader, p dfs.Path) ([]promise.Place, error) {
	way := make([]promise.Place, 1, 8)
	names := strings.Split(strings.Trim(string(p), "/"), "/")
	if names[0] == "" {
		return way, nil
	}
	parent := dfs.RootID
	for i, name := range names {
		way = append(way, promise.Place{Parent: parent, Name: name})
		if i == len(names)-1 {
			break
		}
		n, err := r.Child(parent, name)
		if err != nil || n == nil {
			return way, err
		}
		parent = n.ID
	}
	return slices.Clip(way), nil
}

// Sessions that watch are marked in the state, so that the next leader knows whom this one may have promised something.
const metaWatched = "watched/" // ‖ session id

func watchedKey(id dfs.SessionID) []byte { return append([]byte(metaWatched), idKey(uint64(id))...) }

// Watched marks a session, or takes the mark away unless still tells that there is a reason for it. It returns once that is applied.
// still is asked while this is evaluated, and not when it was called: a client may have opened another watch in between, and its mark would be
// taken away.
func (e *Evaluator) Watched(ctx context.Context, id dfs.SessionID, still func() bool) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		key := watchedKey(id)
		value, err := e.view.record(inodestore.TableMeta, key)
		if err != nil {
			return err
		}
		switch wanted := still(); {
		case wanted && value == nil:
			t.putRecord(inodestore.TableMeta, key, []byte{1})
		case !wanted && value != nil:
			t.deleteRecord(inodestore.TableMeta, key)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.applied(ctx)
}

// WatchedSessions lists the sessions with a mark, by their ids.
func (m *Machine) WatchedSessions() (ids []dfs.SessionID, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableMeta, []byte(metaWatched), nil, func(key, _ []byte) bool {
			ids = append(ids, dfs.SessionID(keyID(key[len(metaWatched):])))
			return true
		})
	})
	return ids, err
}
