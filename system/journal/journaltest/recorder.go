package journaltest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

// RefusePrefix marks entries that a Recorder rejects.
const RefusePrefix = "refuse "

// Recorder is a state machine that records applied entries and checks the journal's contract. Like
// a master, it applies in memory, flushes on request, and reverts to the flushed state after a
// crash. Violations are collected rather than reported at once, because Apply does not run on the
// test's goroutine.
type Recorder struct {
	host host.Host

	mu         sync.Mutex
	state      recorderState
	flushed    recorderState // the state that survives a crash
	fromLog    []uint64      // indexes received by Apply rather than Restore
	restores   int
	violations []string
	gate       host.Event // if not nil, Apply waits for it
}

// recorderState is the content of a checkpoint. Rejected entries advance Applied but are not in
// Entries.
type recorderState struct {
	Applied uint64
	Entries []journal.Entry
}

// NewRecorder returns an empty Recorder that writes checkpoints to h's file system.
func NewRecorder(h host.Host) *Recorder { return &Recorder{host: h} }

var _ journal.StateMachine = (*Recorder)(nil)

// Apply implements journal.StateMachine.
func (r *Recorder) Apply(entries []journal.Entry) []error {
	r.mu.Lock()
	// Wait without the lock, so that tests can inspect the state meanwhile.
	gate := r.gate
	r.mu.Unlock()

	if gate != nil {
		_ = gate.Wait(background)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	results := make([]error, len(entries))
	for i, e := range entries {
		results[i] = r.apply(e)
	}
	return results
}

// apply applies one entry. An index at or below Applied is a violation. r.mu must be held.
func (r *Recorder) apply(e journal.Entry) error {
	if e.Index <= r.state.Applied {
		r.violations = append(r.violations, fmt.Sprintf("entry %d came after %d", e.Index, r.state.Applied))
		return nil
	}

	r.state.Applied = e.Index
	r.fromLog = append(r.fromLog, e.Index)
	if strings.HasPrefix(string(e.Data), RefusePrefix) {
		return dfs.Errorf(dfs.Conflict, "apply", "", "%s", e.Data)
	}

	r.state.Entries = append(r.state.Entries, journal.Entry{Index: e.Index, Data: append([]byte{}, e.Data...)})
	return nil
}

// AppliedIndex implements journal.StateMachine.
func (r *Recorder) AppliedIndex() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.Applied
}

// FlushedIndex implements journal.StateMachine.
func (r *Recorder) FlushedIndex() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.flushed.Applied
}

// Flush makes the present state survive Crash.
func (r *Recorder) Flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.flush()
}

// flush copies the current state. r.mu must be held.
func (r *Recorder) flush() {
	r.flushed = recorderState{r.state.Applied, append([]journal.Entry{}, r.state.Entries...)}
}

// Crash returns a new Recorder with the flushed state and the violations so far. A late Apply from
// the killed journal reaches only the old Recorder.
func (r *Recorder) Crash() *Recorder {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := &Recorder{host: r.host, state: r.flushed, violations: r.violations}
	next.flush()
	return next
}

// Checkpoint implements journal.StateMachine. It writes two files, one in a subdirectory, to check
// that journals transfer whole trees.
func (r *Recorder) Checkpoint(dir string) (uint64, error) {
	r.mu.Lock()
	r.flush()
	state := r.flushed
	r.mu.Unlock()

	fs := disk.Of(r.host)
	data, err := json.Marshal(state)
	if err != nil {
		return 0, err
	}

	if err := fs.MkdirAll(fs.PathJoin(dir, "sub"), 0o755); err != nil {
		return 0, err
	}
	if err := writeFile(fs, fs.PathJoin(dir, "sub", "state.json"), data); err != nil {
		return 0, err
	}
	if err := writeFile(fs, fs.PathJoin(dir, "applied"), fmt.Append(nil, state.Applied)); err != nil {
		return 0, err
	}
	return state.Applied, errors.Join(syncDir(fs, fs.PathJoin(dir, "sub")), syncDir(fs, dir))
}

// Restore implements journal.StateMachine. It removes dir, and records a violation if the two files
// come from different checkpoints.
func (r *Recorder) Restore(dir string) error {
	fs := disk.Of(r.host)
	data, err := readFile(fs, fs.PathJoin(dir, "sub", "state.json"))
	if err != nil {
		return err
	}

	var state recorderState
	if err := json.Unmarshal(data, &state); err != nil {
		return err
	}

	applied, err := readFile(fs, fs.PathJoin(dir, "applied"))
	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if string(applied) != fmt.Sprint(state.Applied) {
		r.violations = append(r.violations, "a checkpoint's files do not belong together")
	}

	r.state = state
	r.restores++
	r.flush()
	return fs.RemoveAll(dir)
}

// Entries returns the entries that took effect, in order.
func (r *Recorder) Entries() []journal.Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]journal.Entry{}, r.state.Entries...)
}

// FromLog returns the indexes received by Apply since the Recorder was created.
func (r *Recorder) FromLog() []uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]uint64{}, r.fromLog...)
}

// Restores returns the number of calls to Restore.
func (r *Recorder) Restores() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.restores
}

// Violations returns the contract violations observed so far.
func (r *Recorder) Violations() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]string{}, r.violations...)
}

// Hold blocks Apply, like a hung disk, until release is called. Calling release again has no
// effect.
func (r *Recorder) Hold() (release func()) {
	gate := r.host.NewEvent()
	r.mu.Lock()
	r.gate = gate
	r.mu.Unlock()
	return func() {
		r.mu.Lock()
		r.gate = nil
		r.mu.Unlock()
		gate.Set()
	}
}

// writeFile writes and syncs a file.
func writeFile(fs vfs.FS, name string, data []byte) error {
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Close()
}

// syncDir makes the entries of a directory durable.
func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func readFile(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(f)
	_ = f.Close()
	return data, err
}
