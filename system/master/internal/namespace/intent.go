package namespace

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
)

var probeIntentFound = host.NewProbe("a retry finds the intent of an under-store change")

// Intents. A leader can fail after changing an under store and before logging the change. The
// client's retry would then find the store changed, and wrongly fail with AlreadyExists or
// NotFound. So the leader first logs an intent for the session and sequence number. A retry that
// finds the intent knows that the change may be its own.
//
//   - An intent is applied before its mutation changes the store.
//   - It is deleted with the mutation's entry, with a definite failure, with its session, or some
//     time after its client has given up.
//   - It has a redo record only while nothing else has been logged about its paths, so a new leader
//     may safely execute that record. A batch of removals is the exception: it names versions.

// intentKey returns a mutation's key in TableIntent.
func intentKey(session dfs.SessionID, sequence uint64) []byte {
	return binary.BigEndian.AppendUint64(idKey(uint64(session)), sequence)
}

// Subject is what the first attempt of a removal found in the namespace. It is logged with the
// intent, so that a retry leaves alone what others have written since. The zero value means that
// nothing is recorded.
type Subject struct {
	File  dfs.FileVersion // the entry to be removed
	Began time.Time       // when the first attempt found it

	operation operationDigest // only in the journal; see FindIntent
}

// operationDigest identifies what an operation acts on.
type operationDigest [16]byte

func digestOf(op *proto.Operation) operationDigest {
	if op == nil {
		return operationDigest{}
	}

	if batch := op.GetRemoveFiles(); batch != nil {
		encoded, _ := batch.MarshalVT() // It cannot fail.
		sum := sha256.Sum256(encoded)
		return operationDigest(sum[:])
	}

	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %d %d",
		op.GetCreateFile().GetPath(), op.GetMakeDirectory().GetPath(), op.GetRemove().GetPath(),
		op.GetCompleteFile().GetInode(), op.GetCompleteFile().GetVersion()))
	return operationDigest(sum[:])
}

// Superseded reports whether n is not the entry that the first attempt found.
func (s Subject) Superseded(n *inodestore.Inode) bool {
	return s.File.Inode != 0 && (n.ID != s.File.Inode || (!n.IsDir() && n.Version != s.File.Version))
}

// subjectBytes is the length of the fixed part of an intent's value: an inode ID, a version, a time
// and a digest. The redo record follows.
const subjectBytes = 8 + 8 + 8 + 16

func encodeIntent(s Subject, plan []byte) []byte {
	var began int64
	if !s.Began.IsZero() {
		began = s.Began.UnixNano()
	}

	value := binary.BigEndian.AppendUint64(nil, uint64(s.File.Inode))
	value = binary.BigEndian.AppendUint64(value, s.File.Version)
	value = binary.BigEndian.AppendUint64(value, uint64(began))
	value = append(value, s.operation[:]...)
	return append(value, plan...)
}

// decodeIntent returns zero values for a value that is too short.
func decodeIntent(value []byte) (s Subject, plan []byte) {
	if len(value) < subjectBytes {
		return Subject{}, nil
	}

	s.File = dfs.FileVersion{Inode: dfs.InodeID(keyID(value[:8])), Version: keyID(value[8:])}
	s.operation = operationDigest(value[24:])
	if nanos := int64(binary.BigEndian.Uint64(value[16:])); nanos != 0 {
		s.Began = time.Unix(0, nanos)
	}
	return s, value[subjectBytes:]
}

// LogIntent logs r.Subject and that r is about to change an under store, waits until that is
// applied, and sets r.HasIntent. plan is the redo record from which a new leader can finish the
// mutation, and may be empty. Requests without a sequence number are never retried and get no
// intent.
func (e *Evaluator) LogIntent(ctx context.Context, r *Request, plan []byte) error {
	if r.Session == 0 || r.Sequence == 0 || (r.HasIntent && len(plan) == 0) {
		return nil
	}

	t, err := e.do(ctx, Request{Lock: r.Lock}, nil, func(t *txn) error {
		if _, err := e.replay(*r); err != nil { // If the session has ended, nothing would delete the intent.
			return err
		}

		subject := r.Subject
		subject.operation = digestOf(r.Operation)
		t.putRecord(inodestore.TableIntent, intentKey(r.Session, r.Sequence), encodeIntent(subject, plan))
		return nil
	})
	if err == nil {
		err = t.Wait(ctx)
	}

	r.HasIntent = err == nil
	return err
}

// SuspendIntent clears the redo record of r's intent, so that only the client's retry, and not a
// new leader, can resume the mutation. Call it before releasing the mutation's path lock. It need
// not wait for its journal entry, because any later change to the locked paths is applied after
// that entry.
func (e *Evaluator) SuspendIntent(ctx context.Context, r Request) {
	key := intentKey(r.Session, r.Sequence)
	// An error means that the leadership epoch has ended.
	_, _ = e.do(ctx, Request{Lock: r.Lock}, nil, func(t *txn) error {
		value, err := e.view.Record(inodestore.TableIntent, key)
		subject, plan := decodeIntent(value)
		if err == nil && len(plan) == 0 {
			return errNoRedoRecord
		}
		t.putRecord(inodestore.TableIntent, key, encodeIntent(subject, nil))
		t.dropAbandonedIntents(r.Session)
		return nil
	})
}

// dropAbandonedIntents deletes some of a session's suspended intents for which a retry would be
// refused, so that they do not accumulate. After a read error, a later call deletes them.
func (t *txn) dropAbandonedIntents(id dfs.SessionID) {
	var ackedBelow uint64
	t.e.m.mu.RLock()
	if s := t.e.m.sessions.byID[id]; s != nil {
		ackedBelow = s.ackedBelow
	}
	t.e.m.mu.RUnlock()

	const limit = 64
	sequences, _ := t.e.intents(id)
	for _, sequence := range sequences[:min(len(sequences), limit)] {
		if sequence >= ackedBelow {
			return
		}

		key := intentKey(id, sequence)
		value, _ := t.e.view.Record(inodestore.TableIntent, key)
		if _, plan := decodeIntent(value); value != nil && len(plan) == 0 {
			t.deleteRecord(inodestore.TableIntent, key)
		}
	}
}

// errNoRedoRecord ends an evaluation that has nothing to log.
var errNoRedoRecord = errors.New("the intent has no redo record")

// Intent is a mutation that an earlier leader left unfinished.
type Intent struct {
	Session    dfs.SessionID
	Sequence   uint64
	RedoRecord []byte
}

// ResumableIntents returns the applied intents that have a redo record.
func (m *StateMachine) ResumableIntents() (all []Intent, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableIntent, nil, nil, func(key, value []byte) bool {
			if _, plan := decodeIntent(value); len(plan) > 0 {
				all = append(all, Intent{dfs.SessionID(keyID(key[:8])), keyID(key[8:]), slices.Clone(plan)})
			}
			return true
		})
	})
	return all, err
}

// FindIntent sets r.HasIntent according to whether an earlier attempt may have changed the under
// store, and r.Subject to what that attempt logged.
func (e *Evaluator) FindIntent(r *Request) error {
	if r.Session == 0 || r.Sequence == 0 {
		return nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	value, err := e.view.Record(inodestore.TableIntent, intentKey(r.Session, r.Sequence))
	r.HasIntent = value != nil
	r.Subject, _ = decodeIntent(value)
	if !r.HasIntent {
		return err
	}

	probeIntentFound.Reached(e.h)
	// A retry skips checks that its first attempt has passed.
	if first := r.Subject.operation; first != digestOf(nil) && first != digestOf(r.Operation) {
		return dfs.Errorf(dfs.InvalidArgument, "retry", "", "sequence number %d belongs to another operation",
			r.Sequence)
	}
	r.Subject.operation = operationDigest{}
	return nil
}

// DropIntent deletes r's intent after the under store has rejected the change. It does not wait.
func (e *Evaluator) DropIntent(ctx context.Context, r Request) {
	if !r.HasIntent {
		return
	}
	// If this fails, the intent is deleted when the session ends.
	_, _ = e.do(ctx, Request{Lock: r.Lock}, nil, func(t *txn) error {
		t.deleteRecord(inodestore.TableIntent, intentKey(r.Session, r.Sequence))
		return nil
	})
}

// intents returns the sequence numbers of a session's applied and proposed intents.
func (e *Evaluator) intents(session dfs.SessionID) ([]uint64, error) {
	prefix := idKey(uint64(session))
	found := map[uint64]bool{}
	err := e.m.store.Records(inodestore.TableIntent, prefix, nil, func(key, _ []byte) bool {
		found[keyID(key[len(prefix):])] = true
		return true
	})

	for k, p := range e.view.records {
		if k.table == inodestore.TableIntent && p.value != nil && k.key[:len(prefix)] == string(prefix) {
			found[keyID([]byte(k.key[len(prefix):]))] = true
		}
	}

	all := make([]uint64, 0, len(found))
	for sequence := range found {
		all = append(all, sequence)
	}

	slices.Sort(all)
	return all, err
}

// Acknowledge records only the result of a mutation whose effects are already in the under store
// and the namespace.
func (e *Evaluator) Acknowledge(ctx context.Context, r Request, p dfs.Path) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, nil, func(t *txn) error {
		f, err := lookup(e.view, &r, p)
		if err == nil && f.inode != nil {
			t.result.inode, t.result.version = f.inode.ID, f.inode.Version
			out.Inode = f.inode
		}
		return nil // A missing path is not an error, because the mutation may have been a removal.
	})
	return out, err
}

// AcknowledgeCount is like Acknowledge, for a mutation whose result is a number of files.
func (e *Evaluator) AcknowledgeCount(ctx context.Context, r Request, count int64) (out Outcome, err error) {
	out.Proposal, err = e.do(ctx, r, nil, func(t *txn) error {
		t.result.count = count
		return nil
	})
	return out, err
}

// AdoptDirectory completes a retried mkdir whose directory a metadata sync has already loaded from
// the under store. It gives the directory the requested mode and owner. The directory could instead
// have been created by another program at the same moment, but the leader cannot distinguish the
// two cases.
func (e *Evaluator) AdoptDirectory(
	ctx context.Context, r Request, p dfs.Path, op *proto.MakeDirectory,
) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		f, err := lookup(e.view, &r, p)
		if err != nil {
			return dfs.Wrap(err, "mkdir", string(p))
		}
		if f.inode == nil || !f.inode.IsDir() {
			return existing(&inodestore.Inode{}, false, p)
		}

		if err := checkAccess(&r, f.parent, permWrite|permExecute, "mkdir", p); err != nil {
			return err
		}

		mount, _ := e.m.Mounts().Resolve(p)
		if !r.super() && !mayBeMadeBy(&r, mount, f.parent, f.inode) {
			out.Inode, t.result.inode = f.inode, f.inode.ID
			return existing(f.inode, op.Recursive, p)
		}

		after := *f.inode
		after.Mode, after.Owner, after.Group, after.Persist = op.Mode&0o7777, r.Identity.User,
			groupOf(&r, mount, f.parent), dfs.Persisted
		after.Held = ""
		inherit(&after, f.parent)
		t.markIfDistinct(f.parent, &after, p)
		keepStored(e.m.Mounts(), p, f.inode, &after)
		t.putInode(&after)
		t.reindexHeld(f.inode, &after)
		out.Inode, t.result.inode = &after, after.ID
		return nil
	})
	return out, err
}

// metaPersisting, followed by an inode ID, is the key of the intent to commit a version that is
// persisted in the background. The value is the worker's proto.PersistResult. It exists only while
// its leader holds a lock on the file's path.
const metaPersisting = "persisting/"

func persistIntentKey(id dfs.InodeID) []byte {
	return append([]byte(metaPersisting), idKey(uint64(id))...)
}

// LogPersistIntent logs that the write in res is about to be committed, and waits until that is
// applied. From then on, renames and removals of the file involve the under store.
func (e *Evaluator) LogPersistIntent(ctx context.Context, lock *PathLock, res *proto.PersistResult) error {
	value, err := res.MarshalVT()
	if err != nil {
		return err
	}
	return e.logOwn(ctx, lock, func(t *txn) {
		e.newFiles.beginPublish(dfs.InodeID(res.Inode))
		t.putRecord(inodestore.TableMeta, persistIntentKey(dfs.InodeID(res.Inode)), value)
	})
}

// DropPersistIntent deletes the intent to persist a file, if it has one. Call it before releasing
// the lock. Like SuspendIntent, it need not wait.
func (e *Evaluator) DropPersistIntent(ctx context.Context, lock *PathLock, id dfs.InodeID) {
	// An error means that there is nothing to log, or that the leadership epoch has ended.
	_, _ = e.do(ctx, Request{Lock: lock}, nil, func(t *txn) error {
		if value, err := e.view.Record(inodestore.TableMeta, persistIntentKey(id)); err == nil && value == nil {
			return errNoRedoRecord
		}
		t.deleteRecord(inodestore.TableMeta, persistIntentKey(id))
		return nil
	})
}

// PersistIntents returns the applied intents to persist files.
func (m *StateMachine) PersistIntents() (all []*proto.PersistResult, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableMeta, []byte(metaPersisting), nil, func(_, value []byte) bool {
			if res := new(proto.PersistResult); res.UnmarshalVT(value) == nil && res.Prepared != nil {
				all = append(all, res)
			}
			return true
		})
	})
	return all, err
}

// mayBeMadeBy reports whether the directory n looks as if a sync had loaded it after r created it
// in the under store.
func mayBeMadeBy(r *Request, mount *mounttable.Mount, parent, n *inodestore.Inode) bool {
	if mount == nil || mount.POSIX {
		return n.Owner == r.Identity.User
	}
	return !HasLocalSettings(mount, parent, n, &Usage{})
}
