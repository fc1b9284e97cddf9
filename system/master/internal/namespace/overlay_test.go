package namespace

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/testenv"
)

// proposed is an entry that has been added to an overlay.
type proposed struct {
	sequence uint64
	effects  []effect
}

// TestOverlayModel checks that the overlay always shows the state after the last proposal,
// regardless of which entries are applied and in which order they are removed from the overlay. The
// overlay must end up empty.
func TestOverlayModel(t *testing.T) { testenv.Virtual(t, testOverlayModel) }

func testOverlayModel(t *testing.T) {
	for seed := range uint64(5) {
		rng := rand.New(rand.NewPCG(seed, 2))
		store := newStore(t)
		o := newOverlay(store)
		inodes, records := map[string]*inodestore.Inode{}, map[string][]byte{}
		var waiting, applied []proposed
		apply := func() {
			p := waiting[0]
			if err := store.Apply(p.sequence, func(b inodestore.Batch) {
				(&StateMachine{sessions: newSessionTable()}).applyEffects(b, p.effects, 0)
			}); err != nil {
				t.Fatal(err)
			}
			waiting, applied = waiting[1:], append(applied, p)
		}

		notice := func() {
			i := rng.IntN(len(applied))
			for k := range applied[i].effects {
				o.forget(&applied[i].effects[k], applied[i].sequence)
			}
			applied = slices.Delete(applied, i, i+1)
		}

		for sequence := uint64(1); sequence < 1000; sequence++ {
			p := proposed{sequence: sequence}
			for range 1 + rng.IntN(4) {
				dir := dfs.InodeID(1 + rng.IntN(3))
				name := fmt.Sprint(rng.IntN(6))
				at := fmt.Sprint(dir, "/", name)
				switch rng.IntN(4) {
				case 0:
					inodes[at] = &inodestore.Inode{ID: dfs.InodeID(sequence), Parent: dir, Name: name}
					p.effects = append(p.effects, effect{kind: effectPutInode, inode: inodes[at]})
				case 1:
					delete(inodes, at)
					p.effects = append(p.effects, effect{kind: effectDeleteInode, parent: dir, name: name})
				case 2:
					records[name] = idKey(sequence)
					p.effects = append(p.effects,
						effect{
							kind: effectPutRecord, table: inodestore.TableLocation, key: []byte(name),
							value: records[name],
						})
				case 3:
					delete(records, name)
					p.effects = append(p.effects,
						effect{kind: effectDeleteRecord, table: inodestore.TableLocation, key: []byte(name)})
				}
			}

			for i := range p.effects {
				o.note(&p.effects[i], sequence)
			}

			waiting = append(waiting, p)
			for len(waiting) > 0 && rng.IntN(3) > 0 {
				apply()
			}

			for len(applied) > 0 && rng.IntN(3) > 0 {
				notice()
			}

			for dir := range dfs.InodeID(4) {
				full := false
				for i := range 6 {
					name := fmt.Sprint(i)
					want := inodes[fmt.Sprint(dir, "/", name)]
					full = full || want != nil
					if n, err := o.Child(dir, name); err != nil || n != want {
						t.Fatalf("seed %d, entry %d: %d/%s is %+v, want %+v: %v",
							seed, sequence, dir, name, n, want, err)
					}

					if value, err := o.Record(inodestore.TableLocation, []byte(name)); err != nil ||
						string(value) != string(records[name]) || (value == nil) != (records[name] == nil) {
						t.Fatalf("seed %d, entry %d: record %s is %x, want %x: %v",
							seed, sequence, name, value, records[name], err)
					}
				}

				if has, err := o.hasChildren(dir); err != nil || has != full {
					t.Fatalf("seed %d, entry %d: directory %d has children %t, want %t: %v",
						seed, sequence, dir, has, full, err)
				}
			}
		}

		for len(waiting) > 0 {
			apply()
		}

		for len(applied) > 0 {
			notice()
		}

		if len(o.dirs)+len(o.records) != 0 {
			t.Errorf("seed %d: %d directories and %d records are left", seed, len(o.dirs), len(o.records))
		}
	}
}

// TestPendingWritesOfASession checks that openWrites returns a session's pending open writes in
// inode order.
func TestPendingWritesOfASession(t *testing.T) { testenv.Virtual(t, testPendingWritesOfASession) }

func testPendingWritesOfASession(t *testing.T) {
	o := newOverlay(newStore(t))
	note := func(sequence uint64, table inodestore.Table, inode uint64, value []byte) {
		o.note(&effect{kind: effectPutRecord, table: table, key: idKey(inode), value: value}, sequence)
	}
	write := func(session dfs.SessionID) []byte { return openWrite{version: 1, session: session}.encode() }
	for _, inode := range []uint64{1 << 40, 300, 7, 20} {
		note(1, inodestore.TableOpenWrite, inode, write(4))
	}

	note(2, inodestore.TableOpenWrite, 8, write(5))
	note(2, inodestore.TableLocation, 9, write(4)) // The same bytes in another table are not an open write.
	o.note(&effect{kind: effectDeleteRecord, table: inodestore.TableOpenWrite, key: idKey(20)}, 3)
	note(4, inodestore.TableOpenWrite, 300, write(5)) // Session 5 takes over the write of inode 300.
	hasInode := func(f dfs.FileVersion, id dfs.InodeID) bool { return f.Inode == id }
	if got := o.openWrites(4); !slices.EqualFunc(got, []dfs.InodeID{7, 1 << 40}, hasInode) {
		t.Errorf("session 4 writes %v", got)
	}
	if got := o.openWrites(5); !slices.EqualFunc(got, []dfs.InodeID{8, 300}, hasInode) {
		t.Errorf("session 5 writes %v", got)
	}
	if got := o.openWrites(6); len(got) != 0 {
		t.Errorf("session 6 writes %v", got)
	}
}
