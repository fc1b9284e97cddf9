package master

import (
	"context"
	"fmt"
	metadataops "github.com/forebay/forebay/system/master/internal/ops"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/worker/prepared"
)

// rig is a master with an in-memory journal, and in-memory under stores that tests can change
// directly.
type rig struct {
	t            testing.TB
	h            host.Host
	m            *Master
	space        *mem.Space
	down         atomic.Bool     // makes the under stores unreachable
	prepared     *prepared.Table // of all workers
	slowCommits  bool
	commitFault  atomic.Pointer[commitFault]
	session      uint64
	seq          uint64
	user         string
	lastSequence map[uint64]uint64 // the sequence number of the last heartbeat response, by worker lease
}

func newRig(t testing.TB, change ...func(*Config)) *rig {
	t.Helper()
	r := startRig(t, host.NewReal(), change...)
	t.Cleanup(r.stop)
	return r
}

// startRig starts a master on h and waits until it leads. The caller must call stop.
func startRig(t testing.TB, h host.Host, change ...func(*Config)) *rig {
	t.Helper()
	r := &rig{t: t, h: h, space: &mem.Space{}, user: "root", prepared: prepared.NewTable(h)}
	store, err := inodestore.OpenHeap(r.h, "")
	if err != nil {
		t.Fatal(err)
	}

	cfg := Config{
		Host: workerNetwork{h, r}, ID: memjournal.MemberID, Address: "127.0.0.1:1", Store: store,
		Superuser: "root", Group: "root", SafeStart: time.Millisecond,
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) { return memjournal.Open(r.h, sm), nil },
		OpenStore:   r.open,
	}

	for _, f := range change {
		f(&cfg)
	}

	r.m, err = New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	if err := r.m.Start(); err != nil {
		t.Fatal(err)
	}

	r.until("the master leads", r.m.Serving)
	return r
}

func (r *rig) stop() {
	r.prepared.Close()
	if err := r.m.Stop(); err != nil {
		r.t.Error(err)
	}
}

// onVirtualTime runs body with a master on a virtual clock, which advances whenever all goroutines
// are blocked.
func onVirtualTime(t *testing.T, body func(*rig), change ...func(*Config)) {
	t.Helper()
	v := hosttest.NewVirtual(1)
	if err := v.Run(func() {
		r := startRig(panicOnFatal{t}, v, change...)
		body(r)
		r.stop()
	}); err != nil {
		t.Error(err)
	}
}

// panicOnFatal makes Fatal panic. The virtual host would wait forever for a goroutine that exits
// through runtime.Goexit.
type panicOnFatal struct{ testing.TB }

func (l panicOnFatal) Fatal(args ...any)                 { panic(fmt.Sprint(args...)) }
func (l panicOnFatal) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (r *rig) sleep(d time.Duration) { _ = r.h.Sleep(context.Background(), d) }

func (r *rig) open(_ context.Context, _ dfs.Path, uri string, _ map[string]string) (ufs.Store, error) {
	if r.down.Load() {
		return nil, dfs.Errorf(dfs.Unavailable, "open under store", uri, "connection refused: is it running?")
	}
	return &switchableStore{
		Store: r.space.Open(r.h, strings.TrimPrefix(uri, "mem://")), down: &r.down,
	}, nil
}

// switchableStore is a store that can be made unreachable.
type switchableStore struct {
	ufs.Store
	down *atomic.Bool
}

func (s *switchableStore) Unwrap() ufs.Store { return s.Store }

func (s *switchableStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	if s.down.Load() {
		return ufs.Entry{}, dfs.Errorf(dfs.Unavailable, "stat", path, "connection refused")
	}
	return s.Store.Stat(ctx, path)
}

func (s *switchableStore) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if s.down.Load() {
		return dfs.Errorf(dfs.Unavailable, "rename", from, "connection refused")
	}
	return s.Store.Rename(ctx, from, to, o)
}

// until polls cond, and fails the test if it is still false after 20 seconds.
func (r *rig) until(what string, cond func() bool) {
	r.t.Helper()
	deadline := r.h.Now().Add(20 * time.Second)
	for !cond() {
		if r.h.Now().After(deadline) {
			r.t.Fatalf("timed out after 20 s waiting until %s", what)
		}
		r.sleep(time.Millisecond)
	}
}

func (r *rig) batch(ops ...*proto.Operation) []*proto.Result {
	r.t.Helper()
	ctx, cancel := r.h.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()

	b := &proto.OperationBatch{BatchId: 7,
		Session: r.session, Operations: ops, TimeoutNs: int64(20 * time.Second),
		Identity: &proto.Identity{User: r.user, Groups: []string{r.user}}}

	for _, op := range ops {
		if !metadataops.IsRead(op) && r.session != 0 && op.Sequence == 0 {
			r.seq++
			op.Sequence = r.seq
		}
	}

	res, err := r.m.Execute(ctx, b)
	if err != nil {
		r.t.Fatal(err)
	}
	if res.Error != nil {
		r.t.Fatal(rpc.ErrorFromProto(res.Error))
	}
	if res.BatchId != 7 || len(res.Results) != len(ops) {
		r.t.Fatalf("batch %d with %d results for %d operations", res.BatchId, len(res.Results), len(ops))
	}

	for _, result := range res.Results { // Decode the shared pages of listings, as a client does.
		if page := result.ProtoReflect().GetUnknown(); len(page) > 0 && result.UnmarshalVT(page) != nil {
			r.t.Fatal("a shared page is malformed")
		}
	}
	return res.Results
}

func (r *rig) do(op *proto.Operation) (*proto.Result, error) {
	r.t.Helper()
	res := r.batch(op)[0]
	return res, rpc.ErrorFromProto(res.Error)
}

func (r *rig) must(op *proto.Operation) *proto.Result {
	r.t.Helper()
	res, err := r.do(op)
	if err != nil {
		r.t.Fatal(err)
	}
	return res
}

func opStat(p string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: p, Locations: true}}}
}
func opStatNow(p string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: p, SyncOverride: true}}}
}
func opList(p string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_ListStatus{ListStatus: &proto.ListStatus{Path: p}}}
}
func opListNow(p string) *proto.Operation {
	return &proto.Operation{
		Kind: &proto.Operation_ListStatus{ListStatus: &proto.ListStatus{Path: p, SyncOverride: true}},
	}
}
func opMount(p, uri string, ro bool) *proto.Operation {
	return &proto.Operation{
		Kind: &proto.Operation_Mount{Mount: &proto.MountUfs{Path: p, Uri: uri, ReadOnly: ro, SyncInterval: -1,
			Options: map[string]string{"secret_key": "hush"}}},
	}
}
func opCreate(p string, w dfs.WriteType) *proto.Operation {
	return &proto.Operation{
		Kind: &proto.Operation_CreateFile{
			CreateFile: &proto.CreateFile{Path: p, Mode: 0o644, WriteType: proto.WriteType(w)},
		},
	}
}
func opComplete(s *proto.FileStatus, w dfs.WriteType, length int64, worker string) *proto.Operation {
	c := &proto.CompleteFile{
		Inode: s.Id, Version: s.Version, Length: length, WriteType: proto.WriteType(w), Path: s.Path,
	}
	if worker != "" {
		c.Blocks = []*proto.BlockLocations{{Index: 0, Workers: []string{worker}}}
	}
	return &proto.Operation{Kind: &proto.Operation_CompleteFile{CompleteFile: c}}
}
func opMkdir(p string) *proto.Operation {
	return &proto.Operation{
		Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{Path: p, Mode: 0o755}},
	}
}
func opRename(a, b string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_Rename{Rename: &proto.Rename{Source: a, Target: b}}}
}
func opRemove(p string, recursive bool) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_Remove{Remove: &proto.Remove{Path: p, Recursive: recursive}}}
}

// TestScripts runs the scenarios in testdata. Each line changes the namespace or, with the prefix
// "ufs", the under store directly. The flag -rewrite updates the expected output.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		testenv.Virtual(t, func(t *testing.T) { runScript(t, path) })
	})
}

func runScript(t *testing.T, path string) {
	r := newRig(t)
	r.session = r.must(&proto.Operation{
		Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}},
	}).Session

	datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
		var out strings.Builder
		for line := range strings.SplitSeq(d.Input, "\n") {
			if f := strings.Fields(line); len(f) > 0 && f[0] != "#" {
				fmt.Fprintln(&out, r.line(f))
			}
		}
		return out.String()
	})
}

func (r *rig) line(f []string) string {
	answer, err := r.run(f[0], append(f[1:], "", "", ""))
	if err != nil {
		return err.Error()
	}
	if answer == "" {
		return "ok"
	}
	return answer
}

func (r *rig) run(verb string, a []string) (string, error) {
	switch verb {
	case "ufs":
		return r.ufs(a)
	case "down", "up":
		r.down.Store(verb == "down")
		return "", nil
	case "as":
		r.user = a[0]
		return "", nil
	case "stat", "stat-now":
		op := opStat(a[0])
		if verb == "stat-now" {
			op = opStatNow(a[0])
		}

		res, err := r.do(op)
		if err != nil {
			return "", err
		}

		s := res.Status
		return fmt.Sprintf("version=%d length=%d %v ufs=%q",
			s.Version, s.Length, dfs.PersistState(s.Persist), s.UfsPath), nil
	case "ls", "ls-now":
		op := opList(a[0])
		if verb == "ls-now" {
			op = opListNow(a[0])
		}
		res, err := r.do(op)
		return entryNames(res), err
	}
	return r.mutate(verb, a)
}

func entryNames(res *proto.Result) string {
	var out []string
	for _, e := range res.Entries {
		name := dfs.Path(e.Path).Name()
		if dfs.FileType(e.Type) == dfs.TypeDirectory {
			name += "/"
		}
		out = append(out, name)
	}

	if len(out) == 0 {
		return "empty"
	}
	return strings.Join(out, " ")
}

func (r *rig) mutate(verb string, a []string) (string, error) {
	var op *proto.Operation
	switch verb {
	case "mount":
		op = opMount(a[0], a[1], a[2] == "ro")
	case "unmount":
		op = &proto.Operation{Kind: &proto.Operation_Unmount{Unmount: &proto.UnmountUfs{Path: a[0]}}}
	case "mkdir":
		op = opMkdir(a[0])
	case "mkdir-cached":
		op = opMkdir(a[0])
		op.GetMakeDirectory().MustCache = true
	case "mv":
		op = opRename(a[0], a[1])
	case "rm":
		op = opRemove(a[0], a[1] == "-r" || a[1] == "-rf")
		op.GetRemove().Force = a[1] == "-rf"
	case "rm-cached":
		op = opRemove(a[0], true)
		op.GetRemove().CacheOnly, op.GetRemove().Force = true, true
	case "chmod":
		mode := uint32(0o600)
		op = &proto.Operation{
			Kind: &proto.Operation_SetAttribute{
				SetAttribute: &proto.SetAttribute{Path: a[0], Mode: &mode, Recursive: a[1] == "-r"},
			},
		}
	case "load":
		op = &proto.Operation{Kind: &proto.Operation_Load{Load: &proto.Load{Path: a[0], Recursive: a[1] == "-r"}}}
	case "persist":
		op = &proto.Operation{Kind: &proto.Operation_Persist{Persist: &proto.Persist{Path: a[0]}}}
	case "free":
		op = &proto.Operation{Kind: &proto.Operation_Free{Free: &proto.Free{Path: a[0]}}}
	case "put":
		return r.put(a[0], a[1])
	default:
		return "", fmt.Errorf("unknown verb %q", verb)
	}

	res, err := r.do(op)
	if err == nil && res.FilesListed > 0 {
		return fmt.Sprintf("%d", res.FilesListed), nil
	}
	if err == nil && res.FilesAffected > 0 && (verb == "persist" || verb == "free" || verb == "chmod") {
		return fmt.Sprintf("%d", res.FilesAffected), nil
	}
	return "", err
}

// put writes a file with the given write type, THROUGH by default. The file's content is the string
// p.
func (r *rig) put(p, kind string) (string, error) {
	w := dfs.WriteThrough
	if kind != "" {
		var err error
		w, err = dfs.ParseWriteType(kind)
		if err != nil {
			return "", err
		}
	}

	op := opCreate(p, w)
	op.GetCreateFile().Overwrite = true
	res, err := r.do(op)
	if err != nil {
		return "", err
	}

	complete := opComplete(res.Status, w, int64(len(p)), "")
	if w == dfs.WriteThrough {
		complete = r.opCommit(res.Status, p, "")
	}

	_, err = r.do(complete)
	return "", err
}

func (r *rig) store(path, content string) (string, error) {
	ctx := context.Background()
	w, err := r.space.Open(r.h, "a").Create(ctx, path, ufs.CreateOptions{})
	if err != nil {
		return "", err
	}
	if _, err := io.WriteString(w, content); err != nil {
		return "", err
	}
	e, err := w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
	return e.Fingerprint, err
}

// ufs runs a script command directly on the store mem://a.
func (r *rig) ufs(a []string) (string, error) {
	ctx := context.Background()
	s := r.space.Open(r.h, "a")
	switch a[0] {
	case "put":
		_, err := r.store(a[1], a[1]+a[2])
		return "", err
	case "mkdir":
		return "", s.Mkdir(ctx, a[1], ufs.Attributes{Mode: 0o755})
	case "rm":
		return "", s.Remove(ctx, a[1])
	case "ls":
		var out []string
		for e, err := range s.List(ctx, a[1], "") {
			if err != nil {
				return "", err
			}
			out = append(out, e.Name)
		}
		return "[" + strings.Join(out, " ") + "]", nil
	case "mode":
		e, err := s.Stat(ctx, a[1])
		return fmt.Sprintf("%04o", e.Mode), err
	}
	return "", fmt.Errorf("unknown verb ufs %q", a[0])
}

// closeRecorder is an inode store that records whether it was closed.
type closeRecorder struct {
	inodestore.Store
	closed bool
}

func (s *closeRecorder) Close() error {
	s.closed = true
	return s.Store.Close()
}

// TestStopSparesStoreInUse checks that Stop does not close the inode store while background work
// may still read it, which would panic.
func TestStopSparesStoreInUse(t *testing.T) {
	for _, busy := range []time.Duration{stopWait / 2, 2 * stopWait} {
		v := hosttest.NewVirtual(1)
		err := v.Run(func() {
			store := &closeRecorder{}
			r := startRig(panicOnFatal{t}, v, func(c *Config) { store.Store, c.Store = c.Store, store })
			defer r.prepared.Close()

			r.m.leader.Load().Go("slow", func() {
				r.sleep(busy)
				if store.closed {
					t.Errorf("the store was closed during work of %v", busy)
				}
			})

			inTime := busy < stopWait
			if err := r.m.Stop(); (err == nil) != inTime || store.closed != inTime {
				t.Errorf("after work of %v, closed is %v: %v", busy, store.closed, err)
			}
			r.sleep(busy)
		})
		if err != nil {
			t.Error(err)
		}
	}
}
