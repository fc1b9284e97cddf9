package raftjournal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// step is a point at which the disk fails. fails reports whether an operation fails and, for a
// write, how many bytes are written anyway.
type step struct {
	name  string
	fails func(op, path string, data []byte) (fails bool, written int)
}

const (
	opWrite, opSync, opCreate, opPreallocate = "write", "sync", "create", "preallocate"
)

func isSegment(path string) bool { return strings.HasSuffix(path, ".wal") }

// seals reports whether a batch contains an index frame, which seals its segment.
func seals(batch []byte) bool {
	at := 0
	if len(batch) > segmentHeaderBytes && batch[0] > segment.FrameCommit {
		at = segmentHeaderBytes
	}

	for at+frameHeaderBytes <= len(batch) {
		if batch[at] == segment.FrameIndex {
			return true
		}
		size := 0
		if batch[at] == segment.FrameEntry {
			size = int(binary.LittleEndian.Uint32(batch[at+4:])+7) / 8 * 8
		}
		at += frameHeaderBytes + size
	}
	return false
}

func writeStep(name string, applies func(path string, data []byte) bool, written func(size int) int) step {
	return step{name, func(op, path string, data []byte) (bool, int) {
		return op == opWrite && applies(path, data), written(len(data))
	}}
}

func opStep(name, failing string, applies func(path string) bool) step {
	return step{name, func(op, path string, _ []byte) (bool, int) { return op == failing && applies(path), 0 }}
}

func isMeta(path string) bool { return strings.HasSuffix(path, metaFileName) }

func steps() []step {
	none := func(int) int { return 0 }
	half := func(size int) int { return size / 2 / 8 * 8 }
	noCommit := func(size int) int { return size - frameHeaderBytes }
	all := func(size int) int { return size }
	anyBatch := func(path string, _ []byte) bool { return isSegment(path) }
	sealing := func(path string, data []byte) bool { return isSegment(path) && seals(data) }
	meta := func(path string, _ []byte) bool { return isMeta(path) }
	return []step{
		writeStep("append", anyBatch, none),
		writeStep("append torn", anyBatch, half),
		writeStep("append written", anyBatch, all),
		opStep("append's sync", opSync, isSegment),
		writeStep("seal", sealing, none),
		writeStep("seal torn", sealing, half),
		// Seen on a real full disk, when the batch extended past the preallocated size.
		writeStep("seal without its commit", sealing, noCommit),
		writeStep("seal written", sealing, all),
		opStep("next segment", opCreate, isSegment),
		{"segment without preallocation", func(op, path string, data []byte) (bool, int) {
			starts := op == opWrite && len(data) > segmentHeaderBytes && data[0] > segment.FrameCommit
			return isSegment(path) && (op == opPreallocate || starts), half(len(data))
		}},
		writeStep("list of segments", meta, none),
		writeStep("list of segments torn", meta, half),
		opStep("list of segments' sync", opSync, isMeta),
	}
}

// stepDisk is a file system that fails at the configured step, if any.
type stepDisk struct {
	vfs.FS
	step  atomic.Pointer[step]
	opens atomic.Int64 // the number of times that a segment was opened for writing
}

func (d *stepDisk) fails(op, path string, data []byte) (bool, int) {
	s := d.step.Load()
	if s == nil {
		return false, 0
	}
	return s.fails(op, path, data)
}

func (d *stepDisk) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if _, err := d.Stat(name); err != nil {
		if fails, _ := d.fails(opCreate, name, nil); fails {
			return nil, syscall.ENOSPC
		}
	}
	if isSegment(name) {
		d.opens.Add(1)
	}
	f, err := d.FS.OpenReadWrite(name, c, opts...)
	return stepFile{f, d, name}, err
}

type stepFile struct {
	vfs.File
	disk *stepDisk
	name string
}

// Fd hides the descriptor, so that preallocate calls Preallocate.
func (f stepFile) Fd() uintptr { return vfs.InvalidFd }

func (f stepFile) WriteAt(p []byte, offset int64) (int, error) {
	fails, written := f.disk.fails(opWrite, f.name, p)
	if !fails {
		return f.File.WriteAt(p, offset)
	}
	n, err := f.File.WriteAt(p[:written], offset)
	return n, errors.Join(syscall.ENOSPC, err)
}

func (f stepFile) SyncData() error {
	if fails, _ := f.disk.fails(opSync, f.name, nil); fails {
		return syscall.ENOSPC
	}
	return f.File.SyncData()
}

func (f stepFile) Preallocate(offset, length int64) error {
	if fails, _ := f.disk.fails(opPreallocate, f.name, nil); fails {
		return syscall.ENOSPC
	}
	return f.File.Preallocate(offset, length)
}

// entry returns a command whose data is unique to its index and attempt.
func entry(index uint64, attempt int) *raft.Log {
	data := fmt.Appendf(nil, "%d/%d %s", index, attempt, strings.Repeat("x", 300))
	return &raft.Log{Index: index, Type: raft.LogCommand, Data: data, Extensions: checksum(data)}
}

// model is a log under test together with its expected contents.
type model struct {
	t       *testing.T
	log     *logStore
	want    []*raft.Log // acknowledged, consecutive
	next    uint64
	attempt int
}

func openModel(t *testing.T, fs vfs.FS) *model {
	m := &model{t: t, next: 1}
	m.reopen(fs)
	return m
}

func (m *model) reopen(fs vfs.FS) {
	m.t.Helper()
	s, err := openLog(host.NewReal(), fileSystem{fs}, "/log", 4<<10, raftLogger(testLogger()))
	if err != nil {
		m.t.Fatal(err)
	}
	m.log = s
}

// store appends a batch of count entries, and expects them in the log if the append succeeds.
func (m *model) store(count int) error {
	m.attempt++
	var batch []*raft.Log
	for i := range count {
		batch = append(batch, entry(m.next+uint64(i), m.attempt))
	}

	err := m.log.StoreLogs(batch)
	if err == nil {
		m.want = append(m.want, batch...)
		m.next += uint64(count)
	}
	return err
}

// check compares the log on disk with the model. If extra is set, the log may also have a failed
// batch, as after a crash.
func (m *model) check(extra bool) {
	m.t.Helper()
	m.log.cache.invalidate(0, m.next)
	last, err := m.log.LastIndex()
	if err != nil || last < m.next-1 || (last > m.next-1 && !extra) {
		m.t.Fatalf("the log ends at %d (%v), %d was acknowledged", last, err, m.next-1)
	}

	for _, want := range m.want {
		var got raft.Log
		if err := m.log.GetLog(want.Index, &got); err != nil || string(got.Data) != string(want.Data) {
			m.t.Fatalf("entry %d: %.20q, want %.20q (%v)", want.Index, got.Data, want.Data, err)
		}
	}
}

// rotate appends enough entries to fill several segments.
func (m *model) rotate() {
	m.t.Helper()
	for range 40 {
		if err := m.store(1 + m.attempt%3); err != nil {
			m.t.Fatal(err)
		}
	}
}

func wantNoSpace(t *testing.T, err error, dir string) {
	t.Helper()
	if !dfs.IsKind(err, dfs.NoSpace) || !strings.Contains(err.Error(), dir) ||
		!strings.Contains(err.Error(), "free space") {
		t.Fatalf("on a full disk: %v; want no space, naming %s and the remedy", err, dir)
	}
}

// TestRepair fills the disk at each step of appending to the log. It checks that writes return
// NoSpace, that the log limits how often it reopens its files to retry, and that all acknowledged
// entries survive, both when space is freed and after a machine crash.
func TestRepair(t *testing.T) {
	for _, s := range steps() {
		testenv.RunVirtual(t, s.name, func(t *testing.T) {
			memory := vfs.NewCrashableMem()
			disk := &stepDisk{FS: memory}
			m := openModel(t, disk)
			for round := range 2 {
				if err := m.store(1 + round); err != nil {
					t.Fatal(err)
				}

				disk.step.Store(&s)
				var err error
				for i := 0; err == nil; i++ {
					if err = m.store(1 + i%3); i > 100 {
						t.Fatal("the fault was never triggered")
					}
				}

				wantNoSpace(t, err, "/log")
				opens := disk.opens.Load()
				began := time.Now()

				for range 100 {
					wantNoSpace(t, m.store(3), "/log") // Use a different batch from the one that failed.
				}

				if n := disk.opens.Load() - opens; n > 4*(1+int64(time.Since(began)/repairInterval)) {
					t.Errorf("%d opens in %v", n, time.Since(began))
				}

				crashed := *m
				rng := rand.New(rand.NewPCG(3, uint64(round)))
				crashed.reopen(memory.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng}))
				crashed.check(true)
				crashed.next, err = crashed.log.LastIndex()
				if err != nil {
					t.Fatal(err)
				}

				crashed.next++
				crashed.rotate()
				disk.step.Store(nil)
				time.Sleep(repairInterval)
				if err := m.store(2); err != nil {
					t.Fatalf("after freeing space: %v", err)
				}

				m.check(false)
				m.rotate()
				m.check(false)
			}

			if err := m.log.close(); err != nil {
				t.Fatal(err)
			}

			m.reopen(memory)
			m.check(false)
		})
	}
}

// TestSealWithoutRotation checks that the log accepts writes after a restart between sealing a
// segment and recording the seal. raft-wal alone does not.
func TestSealWithoutRotation(t *testing.T) { testenv.Virtual(t, testSealWithoutRotation) }

func testSealWithoutRotation(t *testing.T) {
	disk := &stepDisk{FS: vfs.NewMem()}
	m := openModel(t, disk)
	if err := m.store(1); err != nil { // A segment's first append also writes the meta file.
		t.Fatal(err)
	}

	noList := writeStep("", func(path string, _ []byte) bool { return isMeta(path) }, func(int) int { return 0 })
	disk.step.Store(&noList)

	for m.store(1) == nil { // Append until a segment is sealed and recording that in the meta file fails.
	}

	_ = m.log.close() // Closing here leaves the same files as a crash would.
	disk.step.Store(nil)
	m.reopen(disk)
	m.check(false)
	m.rotate()
	m.check(false)
}

// TestDeletionFails checks that deleting a suffix, a prefix or the whole log is atomic at each
// failure point.
func TestDeletionFails(t *testing.T) {
	for _, s := range steps() {
		for name, cut := range map[string][2]uint64{
			"suffix": {15, 40}, "short suffix": {40, 40}, "prefix": {1, 20}, "all": {1, 40},
		} {
			testenv.RunVirtual(t, s.name+" "+name, func(t *testing.T) {
				disk := &stepDisk{FS: vfs.NewMem()}
				m := openModel(t, disk)
				for range 40 {
					if err := m.store(1); err != nil {
						t.Fatal(err)
					}
				}

				disk.step.Store(&s)
				err := m.log.DeleteRange(cut[0], cut[1])
				if err != nil {
					wantNoSpace(t, err, "/log")
					wantNoSpace(t, m.log.DeleteRange(cut[0], cut[1]), "/log")
					disk.step.Store(nil)
					time.Sleep(repairInterval)
					m.log.tryRepair()
					m.check(false)
					if err := m.log.DeleteRange(cut[0], cut[1]); err != nil {
						t.Fatal(err)
					}
				}

				disk.step.Store(nil)
				if name == "prefix" {
					m.want = m.want[20:]
				} else {
					m.want, m.next = m.want[:cut[0]-1], cut[0]
				}

				m.check(false)
				m.rotate()
				m.check(false)
			})
		}
	}
}

// TestGapAfterSnapshot checks that an append after a gap succeeds only if a snapshot covers the
// gap.
func TestGapAfterSnapshot(t *testing.T) { testenv.Virtual(t, testGapAfterSnapshot) }

func testGapAfterSnapshot(t *testing.T) {
	m := openModel(t, vfs.NewMem())
	m.rotate()
	m.next += 100
	if err := m.store(1); err == nil {
		t.Fatal("an append after a gap succeeded")
	}

	time.Sleep(repairInterval)
	m.log.snapshotIndex = func() uint64 { return m.next - 1 }
	m.want = nil
	if err := m.store(1); err != nil {
		t.Fatal(err)
	}
	m.check(false)
}

// stepMembers starts members that each have their own in-memory disk with fault injection.
func stepMembers(t *testing.T, count int) (js []*Journal, disks []*stepDisk, sms []*journaltest.Recorder) {
	c := newCluster(t, count, nil)
	for i := range count {
		config := c.config(i)
		if count == 1 {
			config.Timing = Timing{
				Heartbeat: 50 * time.Millisecond, Election: 50 * time.Millisecond, Lease: 50 * time.Millisecond,
			}
		}

		disk := &stepDisk{FS: vfs.NewMem()}
		config.Host, config.Dir = diskHost{host.NewReal(), disk}, "/journal"
		sm := journaltest.NewRecorder(config.Host)
		js = append(js, mustOpen(t, config, sm))
		disks = append(disks, disk)
		sms = append(sms, sm)
	}
	return js, disks, sms
}

// awaitLeader waits for a confirmed leader and returns its index.
func awaitLeader(t *testing.T, js []*Journal) int {
	t.Helper()
	for ctx := testContext(t); ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		for i, j := range js {
			if j.raft.State() == raft.Leader && j.VerifyLeader(ctx) == nil && j.Barrier(ctx) == nil {
				return i
			}
		}
	}
	t.Fatal("no leader")
	return 0
}

// commitOnLeader commits data on whichever member leads, as a client does, and returns its index.
func commitOnLeader(t *testing.T, js []*Journal, data string) uint64 {
	t.Helper()
	for ctx := testContext(t); ; {
		leader := js[awaitLeader(t, js)]
		err := propose(t, leader, data)
		if err == nil {
			return leader.CommitIndex()
		} else if !dfs.IsKind(err, dfs.NotLeader) || ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

// TestFullDiskHeals checks that all calls return while every member's disk is full, and that the
// cluster resumes with all acknowledged entries once space is freed.
func TestFullDiskHeals(t *testing.T) {
	for _, members := range []int{1, 3} {
		for _, s := range steps() {
			testenv.RunVirtual(t, fmt.Sprint(members, " ", s.name), func(t *testing.T) {
				testFullDiskHeals(t, members, s)
			})
		}
	}
}

func testFullDiskHeals(t *testing.T, members int, s step) {
	js, disks, sms := stepMembers(t, members)
	leader := js[awaitLeader(t, js)]

	for _, d := range disks {
		d.step.Store(&s)
	}

	// Faults in the meta file also keep a member from saving its term and vote, which blocks it;
	// see stableStore.
	votes := strings.HasPrefix(s.name, "list of segments")
	var mu sync.Mutex
	acknowledged := make(map[string]bool)
	var writers sync.WaitGroup
	for w := range 8 {
		writers.Go(func() {
			for i := range 400 {
				data := fmt.Sprintf("w%d-%d %s", w, i, strings.Repeat("x", 200))
				ctx := testContext(t)
				_, err := leader.Propose(ctx, []byte(data)).Wait(ctx)
				if err == nil {
					mu.Lock()
					acknowledged[data] = true
					mu.Unlock()
					continue
				}

				if ctx.Err() != nil {
					t.Errorf("no answer: %v", err)
				}
				if (!dfs.IsKind(err, dfs.NoSpace) && !dfs.IsKind(err, dfs.NotLeader)) ||
					strings.Contains(err.Error(), "sealed") {
					t.Errorf("refused with %v", err)
				}
				return
			}
			t.Error("the disk never failed")
		})
	}

	if votes {
		time.AfterFunc(500*time.Millisecond, func() { disks[0].step.Store(nil); disks[len(disks)-1].step.Store(nil) })
	}

	writers.Wait()
	if !votes {
		for range 3 {
			for _, j := range js {
				verify := j.VerifyLeader(testContext(t))
				barrier := j.Barrier(testContext(t))
				if members == 1 {
					wantNoSpace(t, barrier, "/journal")
					if verify != nil { // The member may lead briefly, until its first append fails.
						wantNoSpace(t, verify, "/journal")
					}
				}
			}
		}
	}

	for _, d := range disks {
		d.step.Store(nil)
	}

	// Raft allows another election while the members recover, at different times.
	index := commitOnLeader(t, js, "after")
	for i, sm := range sms {
		for ctx := testContext(t); sm.AppliedIndex() < index; time.Sleep(time.Millisecond) {
			if ctx.Err() != nil {
				t.Fatalf("member %d does not catch up: %+v", i, js[i].Status())
			}
		}

		have := make(map[string]bool)
		for _, e := range sm.Entries() {
			have[string(e.Data)] = true
		}

		for data := range acknowledged {
			if !have[data] {
				t.Fatalf("member %d lost %.10q", i, data)
			}
		}

		if v := sm.Violations(); len(v) > 0 {
			t.Error(v)
		}
	}
}
