package raftjournal

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// takeBackup proposes entries on a single member, and returns its backup and the last entry's
// index.
func takeBackup(t *testing.T, entries int) (backup []byte, index uint64) {
	t.Helper()
	c := newCluster(t, 1, nil)
	j, err := c.Open(0, journaltest.NewRecorder(host.NewReal()))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Kill(0)

	waitLeader(t, c)
	for i := range entries {
		index, err = j.Propose(t.Context(), fmt.Appendf(nil, "entry %d", i)).Wait(t.Context())
		if err != nil {
			t.Fatal(err)
		}
	}

	b, err := c.running[0].Backup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()

	backup, err = io.ReadAll(b)
	if err != nil || int64(len(backup)) != b.Size || b.Index != index {
		t.Fatalf("%d bytes of %d, index %d of %d, %v", len(backup), b.Size, b.Index, index, err)
	}
	return backup, index
}

// TestRestoreBootstrapsCluster checks that members restored from one backup elect a leader, have
// the backup's entries, and accept new ones.
func TestRestoreBootstrapsCluster(t *testing.T) { testenv.Virtual(t, testRestoreBootstrapsCluster) }

func testRestoreBootstrapsCluster(t *testing.T) {
	backup, index := takeBackup(t, 20)
	c := newCluster(t, 3, nil)
	var machines []*journaltest.Recorder
	for i := range 3 {
		got, err := Restore(c.config(i), bytes.NewReader(backup))
		if err != nil || got != index {
			t.Fatalf("restore member %d: index %d, want %d, %v", i, got, index, err)
		}
		if _, err := Restore(c.config(i), bytes.NewReader(backup)); !dfs.IsKind(err, dfs.AlreadyExists) {
			t.Errorf("restored a second time: %v", err)
		}
	}

	for i := range 3 {
		machines = append(machines, journaltest.NewRecorder(host.NewReal()))
		if _, err := c.Open(i, machines[i]); err != nil {
			t.Fatal(err)
		}
		defer c.Kill(i)
	}

	leader := waitLeader(t, c)
	next, err := c.running[leader].Propose(t.Context(), []byte("new")).Wait(t.Context())
	if err != nil || next <= index {
		t.Fatalf("the next entry has index %d, want more than %d; %v", next, index, err)
	}

	entries := machines[leader].Entries()
	if len(entries) != 21 || string(entries[0].Data) != "entry 0" || string(entries[20].Data) != "new" {
		t.Errorf("%d entries, want 21 from \"entry 0\" to \"new\"", len(entries))
	}

	for i, m := range machines {
		if v := m.Violations(); len(v) > 0 {
			t.Errorf("member %d: %v", i, v)
		}
	}
}

// TestRestoreDamaged checks that a truncated or modified backup is rejected and leaves no snapshot.
func TestRestoreDamaged(t *testing.T) { testenv.Virtual(t, testRestoreDamaged) }

func testRestoreDamaged(t *testing.T) {
	backup, _ := takeBackup(t, 3)
	config := newCluster(t, 1, nil).config(0)
	check := func(what string, damaged []byte) {
		t.Helper()
		if _, err := Restore(config, bytes.NewReader(damaged)); !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%s: %v", what, err)
		}
		if _, err := os.Stat(filepath.Join(config.Dir, "snapshots")); !os.IsNotExist(err) {
			t.Errorf("%s: snapshots are left (%v)", what, err)
		}
	}

	for _, size := range []int{
		0, 1, tarBlockBytes, 2*tarBlockBytes - 1, 2 * tarBlockBytes, len(backup) / 2, len(backup) - 3*tarBlockBytes,
	} {
		check(fmt.Sprintf("cut to %d bytes", size), backup[:size])
	}

	at := bytes.Index(backup, []byte("Entries")) // a byte within the state machine's data
	if at < 0 {
		t.Fatal("the backup does not have its entries")
	}

	changed := bytes.Clone(backup)
	changed[at]++
	check("one byte changed", changed)
}
