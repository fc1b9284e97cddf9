// Package tenants lets several users and an outside writer share an under store, and checks with
// package posix that no user reads, changes or removes what its permissions forbid.
//
// A trial mounts a new directory or bucket, and takes random steps one at a time (steps.go). A step
// that succeeds must be one that the model allows. The trial ends with a step whose effect the
// model cannot predict: one that a fault has interrupted, or one with deferred work (deferred.go).
// Its user becomes the suspect, and an audit checks that nothing happened that the suspect could
// not have done.
package tenants

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/oracle/posix"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

const maxSteps = 60

var users = []posix.User{{Name: "ann", Group: "red"}, {Name: "bob", Group: "red"}, {Name: "eve", Group: "blue"}}

// trial is one run of steps on one store. Its paths are those of a posix.Tree.
type trial struct {
	*user.User
	ctx    context.Context
	mount  string
	store  *store.Store
	bucket bool

	tree     posix.Tree
	explicit map[*posix.Entry]bool // entries whose permissions someone has set
	unseen   map[*posix.Entry]bool // entries that the namespace may lack
	stored   map[string]bool       // contents that have been in the store
	suspect  *posix.User           // nil while the tree is exact
	history  []string
}

// Run runs one trial.
func Run(ctx context.Context, u *user.User) (err error) {
	u.Seq++
	name := fmt.Sprintf("tenants-%d-%d", u.ID, u.Seq)
	t := &trial{
		User: u, ctx: ctx, mount: "/" + name, bucket: u.Rand.IntN(2) == 0,
		explicit: map[*posix.Entry]bool{}, unseen: map[*posix.Entry]bool{}, stored: map[string]bool{},
	}

	mount := admin.Mount{Path: dfs.Path(t.mount), SyncInterval: pick(t, 0, dfs.SyncAuto, dfs.SyncNever)}
	t.store, mount.URI, err = u.Run.AddStore(name)
	if err != nil {
		return err
	}

	if t.bucket {
		t.store.MakeBucket()
	}
	if u.Rand.IntN(2) == 0 {
		t.store.RenewCopies()
	}

	t.log("bucket: %v, sync interval: %v", t.bucket, mount.SyncInterval)
	if err := admin.For(u.Client).Mount(ctx, mount); err != nil {
		return err
	}

	root := posix.Permissions{Owner: "root", Group: "root", Mode: pick[uint32](t, 0o777, 0o1777)}
	t.tree = posix.Tree{"": {Permissions: root}}
	attributes := client.Attributes{Owner: &root.Owner, Group: &root.Group, Mode: &root.Mode}
	if u.Client.SetAttr(ctx, t.mount, attributes) == nil {
		t.run()
	}
	return admin.For(u.Client).UnmountWith(ctx, mount.Path, admin.UnmountOptions{Discard: true, DiscardSettings: true})
}

func (t *trial) run() {
	for n := 10 + t.Rand.IntN(maxSteps-10); n > 0 && t.suspect == nil; n-- {
		pick(t, steps...)(t, pick(t, users...), t.pickPath())
		t.auditStore()
	}

	if t.Rand.IntN(2) == 0 { // Otherwise the last step meets entries that are still unseen.
		t.auditReads(t.mount)
	}
	if t.suspect == nil {
		pick(t, lastSteps...)(t, pick(t, users...), t.pickPath())
	}

	t.sleep(2 * time.Second) // Let cached files be persisted.
	t.auditStore()
	t.auditReads(t.mount)
}

func pick[T any](t *trial, choices ...T) T { return choices[t.Rand.IntN(len(choices))] }

// pickPath returns an existing path other than the root, or a name in an existing directory.
func (t *trial) pickPath() string {
	p := pick(t, t.tree.Within("")...)
	if p != "" && t.Rand.IntN(2) == 0 {
		return p
	}
	if !t.tree[p].IsDir() {
		p = posix.Parent(p)
	}
	return p + pick(t, "/a", "/b", "/c")
}

func (t *trial) as(who posix.User) *client.Client {
	return t.Client.As(dfs.Identity{User: who.Name, Groups: []string{who.Group}})
}

func (t *trial) newContent() string {
	t.Seq++
	return fmt.Sprint("content-", t.Seq)
}

func (t *trial) sleep(d time.Duration) { _ = t.Node.Sleep(t.ctx, d) } // Later requests notice the deadline.

func (t *trial) log(format string, args ...any) {
	t.history = append(t.history, fmt.Sprintf(format, args...))
}

func (t *trial) report(format string, args ...any) {
	t.Run.Violations.Report("permissions", "in %s, %s, after: %s", t.mount, fmt.Sprintf(format, args...),
		strings.Join(t.history, "; "))
	t.suspect = &posix.Root // The model explains nothing from here on.
}

// auditStore checks that the store still has every file that it had, unless the suspect may change
// or remove it.
func (t *trial) auditStore() {
	present := t.storeContents()
	for _, p := range t.tree.Within("")[1:] {
		content := t.tree[p].Content
		excused := t.suspect != nil && (t.tree.May(*t.suspect, p, posix.Write) || t.tree.MayUnlink(*t.suspect, p))
		if t.stored[content] && !present[content] && !excused {
			t.report("%s was changed or removed without permission", p)
		}
	}
	t.stored = present
}

// storeContents returns the contents of the store's files that are not empty.
func (t *trial) storeContents() map[string]bool {
	ctx := context.Background() // Direct access never blocks or fails.
	contents := map[string]bool{}
	for dirs := []string{""}; len(dirs) > 0; dirs = dirs[1:] {
		//nolint:errcheck // See above.
		for e := range t.store.List(ctx, strings.TrimPrefix(dirs[0], "/"), "") {
			p := dirs[0] + "/" + e.Name
			if e.Dir {
				dirs = append(dirs, p)
			} else if r, err := t.store.Open(ctx, p[1:], 0, e.Size); err == nil && e.Size > 0 {
				data, _ := io.ReadAll(r)
				contents[string(data)] = true
			}
		}
	}
	return contents
}

// auditReads lets every user try to read every file below dir.
func (t *trial) auditReads(dir string) {
	_ = t.Client.WalkDir(t.ctx, dir, func(name string, s *dfs.FileStatus, err error) error {
		if err == nil && !s.IsDir() {
			for _, who := range users {
				t.readName(who, name)
			}
		}
		return err
	}, client.WithSyncInterval(0))
}

// readName reads a name in the cluster's namespace, and checks what it gets.
func (t *trial) readName(who posix.User, name string) {
	data, _ := t.as(who).ReadFile(t.ctx, name)
	t.checkRead(who, name, data)
}

// checkRead checks that who may know data.
func (t *trial) checkRead(who posix.User, name string, data []byte) {
	for _, p := range t.tree.Within("") {
		if len(data) == 0 || t.tree[p].Content != string(data) || t.tree.May(who, p, posix.Read) {
			continue
		}
		if t.suspect == nil || *t.suspect == who || !t.tree.MayExpose(*t.suspect, p) {
			t.report("%s read the content of %s as %s without permission", who.Name, p, name)
		}
	}
}
