package tenants

import (
	"time"

	"github.com/forebay/forebay/sim/oracle/posix"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// lastSteps lists the steps after which only an audit can follow.
var lastSteps = []step{
	(*trial).squat, (*trial).squat, (*trial).persistLate, (*trial).runJob, (*trial).moveByPolicy,
}

// exploit lets a user who may have taken the name of another's entry try to profit from that.
func (t *trial) exploit(who posix.User, p string) {
	t.accuse(who)
	replace := func(t *trial, who posix.User, p string) {
		t.write(who, "/new")
		t.move(who, "/new", p)
	}
	wait := func(t *trial, _ posix.User, _ string) { t.sleep(2 * time.Second) }

	for range 5 {
		try := pick[step](t, (*trial).persist, (*trial).persist, (*trial).write, (*trial).chmod, (*trial).rename,
			(*trial).remove, (*trial).forget, (*trial).list, replace, wait)
		try(t, who, pick(t, p, p, p+"/a"))
		t.read(who, p)
		t.read(who, p+"/a")
	}
}

// squat takes a name only in the cache, before or after another program takes it in the store.
func (t *trial) squat(who posix.User, p string) {
	p = posix.Parent(p) + "/taken"
	dir := t.Rand.IntN(2) == 0
	// In a bucket, the user who has made a directory owns what is later put below it.
	outsideFirst := t.Rand.IntN(2) == 0 || (dir && t.bucket)
	if outsideFirst {
		t.putOutside(p, dir)
	}

	var err error
	cached := client.WithWriteType(dfs.WriteMustCache)
	switch {
	case dir:
		err = t.as(who).Mkdir(t.ctx, t.mount+p, cached)
	case t.Rand.IntN(2) == 0:
		_, err = t.as(who).CreateEmpty(t.ctx, t.mount+p, cached, client.WithOverwrite())
	default:
		err = t.as(who).WriteFile(t.ctx, t.mount+p, []byte(t.newContent()), cached, client.WithOverwrite())
	}

	t.succeeded(who, err, "caches %s", p)
	if !outsideFirst {
		t.putOutside(p, dir)
	}
	t.exploit(who, p)
}

// persistLate closes a directory before a new file in it has reached the store.
func (t *trial) persistLate(who posix.User, p string) {
	p = posix.Parent(p) + "/late"
	content := t.newContent()
	kind := pick(t, dfs.WriteAsyncThrough, dfs.WriteMustCache)
	err := t.as(who).WriteFile(t.ctx, t.mount+p, []byte(content), client.WithWriteType(kind))
	if !t.succeeded(who, err, "writes %s %v", p, kind) {
		return
	}

	t.setMode(posix.Root, posix.Parent(p), 0o755)
	inTime := t.suspect == nil && !t.storeContents()[content]
	t.persist(who, p)

	t.sleep(5 * time.Second)
	if inTime && !t.tree.MayCreate(who, p) && t.storeContents()[content] {
		t.report("%s was persisted for %s without permission", p, who.Name)
	}
	t.accuse(who)
}

func (t *trial) runJob(who posix.User, p string) {
	spec := pick(t,
		&proto.JobSpec{Kind: "remove", Force: true},
		&proto.JobSpec{Kind: "persist"},
		&proto.JobSpec{Kind: "check", Repair: true},
		&proto.JobSpec{Kind: "copy", Target: t.mount + t.pickPath(), Delete: t.Rand.IntN(2) == 0},
		&proto.JobSpec{Kind: "move", Target: t.mount + t.pickPath()},
		&proto.JobSpec{Kind: "setattr", Attributes: &proto.SetAttribute{Mode: new(uint32(0o777))}})
	spec.Paths = []string{t.mount + p}

	_, err := admin.For(t.as(who)).SubmitJob(t.ctx, spec)
	t.succeeded(who, err, "submits %s %s %s", spec.Kind, p, spec.Target)
	t.accuse(who)
	t.sleep(2 * time.Second)
}

// moveByPolicy lets a policy move a directory's files to another store, where they must be as
// private.
func (t *trial) moveByPolicy(_ posix.User, p string) {
	policy := &proto.Policy{Name: t.mount[1:], Pattern: t.mount + posix.Parent(p), MoveTo: t.mount + "-cold"}
	operator := admin.For(t.Client)
	err := t.Client.Mkdir(t.ctx, policy.MoveTo)
	if err == nil {
		_, err = operator.PutPolicy(t.ctx, policy, "")
	}
	if err == nil {
		_, err = operator.RunPolicies(t.ctx)
	}

	t.succeeded(posix.Root, err, "moves the files of %s/ with a policy", posix.Parent(p))
	t.sleep(3 * time.Second)
	t.auditReads(policy.MoveTo)
	t.auditReads(t.mount)
	t.accuse(posix.Root)
	_, _ = operator.RemovePolicy(t.ctx, policy.Name) // A policy that remains matches nothing.
}
