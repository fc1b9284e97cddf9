package namespace

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// TestScripts runs the scripts in testdata. Each block lists operations, and its output has one
// result per operation. To update the output, run `go test ./system/master/internal/namespace
// -rewrite` and review the diff.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		testenv.Virtual(t, func(t *testing.T) { runScript(t, path) })
	})
}

func runScript(t *testing.T, path string) {
	s := newScript(t)
	defer s.close()

	datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
		var out strings.Builder
		for line := range strings.SplitSeq(d.Input, "\n") {
			if output := s.line(line); output != "" {
				fmt.Fprintln(&out, output)
			}
		}
		s.checkClean(t)
		return out.String()
	})
}

// checkClean runs checkRecords unless the purge queue has entries.
func (s *script) checkClean(t *testing.T) {
	t.Helper()
	queued := 0
	if err := s.store.Records(inodestore.TablePurgeQueue, nil, nil, func(_, _ []byte) bool {
		queued++
		return true
	}); err != nil {
		t.Fatal(err)
	}

	if queued == 0 {
		checkRecords(t, s.m)
	}
}

// script is the namespace and leader on which a script runs.
type script struct {
	h        host.Host
	store    inodestore.Store
	m        *StateMachine
	e        *Evaluator
	user     string
	session  dfs.SessionID
	sequence uint64
	removed  []string
}

func newScript(t testing.TB) *script {
	h := host.NewReal()
	store, err := inodestore.OpenHeap(h, "")
	if err != nil {
		t.Fatal(err)
	}
	s := &script{h: h, store: store, user: "root"}
	s.lead()
	return s
}

func (s *script) ctx() context.Context { return context.Background() }

// lead restarts the state machine from the store and starts a new leadership epoch, as in a
// failover.
func (s *script) lead() {
	m, err := NewStateMachine(s.h, s.store)
	if err != nil {
		panic(err)
	}

	s.m = m
	j := memjournal.Open(s.h, m)
	s.e, err = NewEvaluator(s.h, m, j, nil)
	if err != nil {
		panic(err)
	}

	if err := bootstrapWithoutSkipping(s.e, "127.0.0.1:1"); err != nil {
		panic(err)
	}
}

func (s *script) close() { s.e.Close() }

func (s *script) request() Request {
	r := Request{Identity: dfs.Identity{User: s.user, Groups: []string{s.user}}, Superuser: "root", Session: s.session}
	if s.session != 0 {
		s.sequence++
		r.Sequence = s.sequence
	}
	return r
}

// line runs one operation: a verb, paths, and key=value options.
func (s *script) line(line string) string {
	fields := strings.Fields(line)
	if len(fields) == 0 || strings.HasPrefix(line, "#") {
		return ""
	}

	verb := fields[0]
	args := []string{}
	opts := map[string]string{}
	for _, f := range fields[1:] {
		if k, v, ok := strings.Cut(f, "="); ok {
			opts[k] = v
		} else {
			args = append(args, f)
		}
	}

	output, err := s.run(verb, args, opts)
	if err != nil {
		return err.Error()
	}
	if output == "" {
		output = "ok"
	}
	return output
}

func (s *script) path(args []string, i int) dfs.Path {
	if i >= len(args) || !strings.HasPrefix(args[i], "/") {
		return ""
	}
	p, err := dfs.ParsePath(args[i])
	if err != nil {
		panic(err)
	}
	return p
}

func number(opts map[string]string, key string) int64 {
	n, _ := strconv.ParseInt(opts[key], 0, 64)
	return n
}

func flag(args []string, name string) bool {
	return slices.Contains(args, name)
}

func (s *script) wait(out Outcome, err error) (Outcome, error) {
	if err != nil {
		return out, err
	}
	return out, out.Proposal.Wait(s.ctx())
}

func (s *script) onFreed(n *inodestore.Inode) { s.removed = append(s.removed, n.Name) }

func (s *script) run(verb string, args []string, opts map[string]string) (string, error) {
	p := s.path(args, 0)
	if f, ok := map[string]func(dfs.Path, []string, map[string]string) (string, error){
		"mkdir": s.mkdir, "create": s.create, "complete": s.complete, "abandon": s.abandon, "put": s.put, "rm": s.rm,
		"mv": s.mv,
		"ls": s.ls, "stat": s.stat, "set": s.set, "xattr": s.xattr, "mount": s.mount, "unmount": s.unmount,
		"change-mount": s.changeMount, "sync": s.sync,
		"persisted": s.persisted, "persist": s.persist, "tables": s.tables, "find": s.find,
		"writes": s.writes, "queue": s.queue,
	}[verb]; ok {
		return f(p, args, opts)
	}

	switch verb {
	case "as":
		s.user = args[0]
	case "session":
		t, id, err := s.e.OpenSession(s.ctx(), security.Unrestricted, uint64(number(opts, "nonce")), "script")
		if err == nil {
			err = t.Wait(s.ctx())
		}
		s.session = id
		s.sequence = uint64(number(opts, "after"))
		return "", err
	case "no-session":
		s.session = 0
	case "again": // The next mutation reuses the last sequence number.
		s.sequence--
	case "close-session":
		err := s.e.CloseSession(s.ctx(), s.session)
		return "", err
	case "failover":
		s.e.Close()
		s.lead()
	case "purge":
		n, err := s.e.Purge(s.ctx(), int(number(opts, "limit")), s.onFreed)
		return fmt.Sprintf("%d steps, files freed: %s", n, s.freed()), err
	case "purge-all": // Empty the purge queue without listing the freed files.
		for {
			if n, err := s.e.Purge(s.ctx(), 3, s.onFreed); n == 0 || err != nil {
				s.removed = nil
				return "", err
			}
		}
	default:
		return "", fmt.Errorf("unknown verb %q", verb)
	}
	return "", nil
}

func (s *script) freed() string {
	sort.Strings(s.removed)
	out := strings.Join(s.removed, " ")
	s.removed = nil
	return out
}

func (s *script) mkdir(p dfs.Path, args []string, opts map[string]string) (string, error) {
	mode := uint32(0o755)
	if opts["mode"] != "" {
		mode = uint32(number(opts, "mode"))
	}
	op := &proto.MakeDirectory{Mode: mode, Recursive: flag(args, "-p")}
	_, err := s.wait(s.e.MakeDirectory(s.ctx(), s.request(), p, op, flag(args, "persisted")))
	return "", err
}

func (s *script) createOp(args []string, opts map[string]string) *proto.CreateFile {
	w, _ := dfs.ParseWriteType(opts["type"])
	if opts["type"] == "" {
		w = dfs.WriteMustCache
	}
	return &proto.CreateFile{
		Mode: 0o644, Overwrite: flag(args, "-f"), Recursive: flag(args, "-p"), WriteType: proto.WriteType(w),
		BlockSize: number(opts, "block"),
	}
}

func (s *script) create(p dfs.Path, args []string, opts map[string]string) (string, error) {
	out, err := s.wait(s.e.Create(s.ctx(), s.request(), p, s.createOp(args, opts)))
	if err != nil {
		return "", err
	}
	id, version, _ := out.Proposal.Result()
	replayed := ""
	if out.Proposal.Replayed {
		replayed = " (replayed)"
	}
	return fmt.Sprintf("inode %d version %d%s", id, version, replayed), nil
}

func (s *script) complete(_ dfs.Path, _ []string, opts map[string]string) (string, error) {
	op := &proto.CompleteFile{
		Inode: uint64(number(opts, "inode")), Version: uint64(number(opts, "version")), Length: number(opts, "length"),
		Path: opts["path"],
	}
	r := committed(s.e, s.request(), dfs.InodeID(op.Inode), opts["fingerprint"])
	_, err := s.wait(s.e.Complete(s.ctx(), r, op, nil))
	return "", err
}

func (s *script) abandon(_ dfs.Path, _ []string, opts map[string]string) (string, error) {
	op := &proto.AbandonFile{Inode: uint64(number(opts, "inode")), Version: uint64(number(opts, "version"))}
	_, err := s.wait(s.e.Abandon(s.ctx(), s.request(), op))
	return "", err
}

// put creates and completes a file.
func (s *script) put(p dfs.Path, args []string, opts map[string]string) (string, error) {
	out, err := s.wait(s.e.Create(s.ctx(), s.request(), p, s.createOp(args, opts)))
	if err != nil {
		return "", err
	}
	id, version, _ := out.Proposal.Result()
	_, err = s.wait(s.e.Complete(s.ctx(), committed(s.e, s.request(), id, opts["fingerprint"]),
		&proto.CompleteFile{Inode: uint64(id), Version: version, Length: number(opts, "length")}, nil))
	return "", err
}

func (s *script) rm(p dfs.Path, args []string, _ map[string]string) (string, error) {
	op := &proto.Remove{
		Recursive: flag(args, "-r"), Directory: flag(args, "-d"), File: flag(args, "file"),
		CacheOnly: flag(args, "cache-only"),
	}
	_, err := s.wait(s.e.Remove(s.ctx(), s.request(), p, op, s.onFreed))
	return "", err
}

func (s *script) mv(p dfs.Path, args []string, _ map[string]string) (string, error) {
	_, err := s.wait(s.e.Rename(s.ctx(), s.request(), p, s.path(args, 1),
		&proto.Rename{NoReplace: flag(args, "-n")}, s.onFreed))
	if len(s.removed) > 0 && err == nil {
		return "replaced " + s.freed(), nil
	}
	return "", err
}

func (s *script) ls(p dfs.Path, _ []string, opts map[string]string) (string, error) {
	var names []string
	next := ""
	err := s.m.View(func(r inodestore.Reader) error {
		req := s.request()
		entries, token, err := s.m.List(r, &req, p, opts["after"], int(number(opts, "limit")))
		for _, n := range entries {
			name := n.Name
			if n.IsDir() {
				name += "/"
			}
			if !n.Completed() {
				name += "*"
			}
			names = append(names, name)
		}

		next = token
		return err
	})

	if next != "" {
		names = append(names, "more after "+next)
	}
	if len(names) == 0 && err == nil {
		return "empty", nil
	}
	return strings.Join(names, " "), err
}

func (s *script) stat(p dfs.Path, _ []string, _ map[string]string) (string, error) {
	var out string
	err := s.m.View(func(r inodestore.Reader) error {
		req := s.request()
		n, err := s.m.Status(r, &req, p)
		if err != nil {
			return err
		}

		st := ToProto(n, p, s.m.Mounts())
		out = fmt.Sprintf("id=%d version=%d/%d length=%d mode=%04o %s:%s %v",
			n.ID, n.Version, n.LastVersion, n.Length, n.Mode, n.Owner, n.Group, n.Persist)
		if st.MountId != 0 {
			out += fmt.Sprintf(" mount=%d ufs=%q", st.MountId, st.UfsPath)
		}
		if n.Pinned {
			out += " pinned"
		}

		for _, k := range sortedKeys(st.Xattr) {
			out += fmt.Sprintf(" %s=%q", k, st.Xattr[k])
		}
		return nil
	})
	return out, err
}

func sortedKeys(m map[string][]byte) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}

func (s *script) set(p dfs.Path, _ []string, opts map[string]string) (string, error) {
	op := &proto.SetAttribute{}
	if v, ok := opts["mode"]; ok {
		n, _ := strconv.ParseUint(v, 8, 32)
		mode := uint32(n)
		op.Mode = &mode
	}

	if v, ok := opts["owner"]; ok {
		op.Owner = &v
	}
	if v, ok := opts["group"]; ok {
		op.Group = &v
	}
	if v, ok := opts["pinned"]; ok {
		pinned := v == "true"
		op.Pinned = &pinned
	}

	if _, ok := opts["min"]; ok {
		low, high := int32(number(opts, "min")), int32(number(opts, "max"))
		op.ReplicationMin, op.ReplicationMax = &low, &high
	}

	_, err := s.wait(s.e.SetAttribute(s.ctx(), s.request(), p, op, nil))
	return "", err
}

func (s *script) xattr(p dfs.Path, args []string, opts map[string]string) (string, error) {
	op := &proto.SetXattr{
		Name: opts["name"], Value: []byte(opts["value"]), Remove: flag(args, "remove"), Create: flag(args, "create"),
		Replace: flag(args, "replace"),
	}
	_, err := s.wait(s.e.SetXattr(s.ctx(), s.request(), p, op))
	return "", err
}

func (s *script) mount(p dfs.Path, args []string, opts map[string]string) (string, error) {
	m := mounttable.Mount{Path: p, URI: opts["uri"], ReadOnly: flag(args, "ro"), SyncInterval: -1}
	_, err := s.wait(s.e.Mount(s.ctx(), s.request(), m))
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("mount %d", s.m.Mounts().At(p).ID), nil
}

func (s *script) unmount(p dfs.Path, _ []string, _ map[string]string) (string, error) {
	_, err := s.wait(s.e.Unmount(s.ctx(), s.request(), p))
	return "", err
}

func (s *script) changeMount(p dfs.Path, args []string, opts map[string]string) (string, error) {
	op := &proto.ChangeMount{ReadOnly: flag(args, "ro"), Swap: opts["swap"]}
	_, err := s.wait(s.e.ChangeMount(s.ctx(), s.request(), p, op))
	return "", err
}

// sync applies an under-store listing. Its arguments are name:size:fingerprint for a file, name/
// for a directory, and -name for a deleted entry.
func (s *script) sync(p dfs.Path, args []string, _ map[string]string) (string, error) {
	var entries []SyncEntry
	loaded := false
	for _, a := range args[1:] {
		parts := strings.Split(a, ":")
		switch {
		case a == "all":
			loaded = true
		case strings.HasPrefix(a, "-"):
			entries = append(entries, SyncEntry{Entry: ufs.Entry{Name: a[1:]}, Gone: true})
		case strings.HasSuffix(a, "/"):
			entries = append(entries, SyncEntry{Entry: ufs.Entry{Name: a[:len(a)-1], Dir: true}})
		default:
			size, _ := strconv.ParseInt(parts[1], 10, 64)
			entries = append(entries, SyncEntry{Entry: ufs.Entry{Name: parts[0], Size: size, Fingerprint: parts[2]}})
		}
	}

	n, err := s.e.SyncChildren(s.ctx(), nil, p, entries, loaded, s.onFreed)
	return fmt.Sprintf("%d changed, freed: %s", n, s.freed()), err
}

func (s *script) persisted(p dfs.Path, _ []string, opts map[string]string) (string, error) {
	err := s.e.SetPersisted(s.ctx(), nil, p, dfs.InodeID(number(opts, "inode")), uint64(number(opts, "version")),
		ufs.Entry{Fingerprint: opts["fingerprint"]})
	return "", err
}

func (s *script) persist(p dfs.Path, _ []string, _ map[string]string) (string, error) {
	_, err := s.wait(s.e.RequestPersist(s.ctx(), s.request(), p))
	return "", err
}

// tables counts the records in each table, so that scripts can detect leaks.
func (s *script) tables(dfs.Path, []string, map[string]string) (string, error) {
	var out []string
	for _, t := range []struct {
		table inodestore.Table
		name  string
	}{{inodestore.TableLocation, "locations"}, {inodestore.TablePersist, "persist"},
		{inodestore.TableOpenWrite, "writes"}, {inodestore.TablePurgeQueue, "purge"},
		{inodestore.TableMount, "mounts"}, {inodestore.TableSession, "sessions"}} {
		n := 0
		if err := s.store.Records(t.table, nil, nil, func(_, _ []byte) bool { n++; return true }); err != nil {
			return "", err
		}
		out = append(out, fmt.Sprintf("%s=%d", t.name, n))
	}
	return strings.Join(out, " "), nil
}

// find returns the path of an inode, given its ID.
func (s *script) find(_ dfs.Path, _ []string, opts map[string]string) (string, error) {
	p, _, err := s.m.PathOf(dfs.InodeID(number(opts, "inode")))
	return string(p), err
}

// writes lists the open writes and the files that they refer to.
func (s *script) writes(dfs.Path, []string, map[string]string) (string, error) {
	var out []string
	err := s.store.Records(inodestore.TableOpenWrite, nil, nil, func(key, value []byte) bool {
		id := dfs.InodeID(keyID(key))
		w, err := decodeOpenWrite(value)
		if err != nil {
			out = append(out, err.Error())
			return true
		}

		at := "dangling"
		if n, err := w.find(s.store, id); err == nil && n != nil {
			at = n.Name
		}

		out = append(out, fmt.Sprintf("%d v%d %v %s", id, w.version, w.writeType, at))
		return true
	})

	if len(out) == 0 {
		out = []string{"none"}
	}
	return strings.Join(out, ", "), err
}

// queue lists the persist queue.
func (s *script) queue(_ dfs.Path, _ []string, opts map[string]string) (string, error) {
	limit := 100
	if opts["limit"] != "" {
		limit = int(number(opts, "limit"))
	}

	queue, err := s.m.PersistQueue(dfs.InodeID(number(opts, "from")), limit)
	var out []string
	for _, f := range queue {
		out = append(out, fmt.Sprintf("%s v%d", f.Path, f.Inode.Version))
	}

	if len(out) == 0 {
		out = []string{"none"}
	}
	return strings.Join(out, ", "), err
}
