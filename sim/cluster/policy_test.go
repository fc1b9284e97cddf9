package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// policyRig is a cluster whose policy "hot" has given a pin and two replicas to the files in
// /in/d. A user has also pinned /in/d/own, and given it one replica.
type policyRig struct{ *testCluster }

func hotPolicy() *proto.Policy {
	return &proto.Policy{
		Name: "hot", Pattern: "/in", YoungerNs: int64(time.Hour), Pin: new(true), Replicas: new(int32(2)),
	}
}

func newPolicyRig(t *testing.T) policyRig {
	r := policyRig{newTestCluster(t, 1, Config{Masters: 3, Workers: 3, Jobs: true})}
	r.step("write", func(ctx context.Context) error {
		return errors.Join(
			r.client.WriteFile(ctx, "/in/d/f", data(0), client.WithParents()),
			r.client.WriteFile(ctx, "/in/d/own", data(1)),
			r.client.SetAttr(ctx, "/in/d/own", client.Attributes{Pinned: new(true), ReplicationMin: new(int32(1))}))
	})

	r.put(hotPolicy())
	r.wantSettings("/in/d/f", true, 2)
	r.wantSettings("/in/d/own", true, 2)
	return r
}

// put adds a policy, and waits for the run that this starts.
func (r policyRig) put(p *proto.Policy) {
	r.step("add a policy", func(ctx context.Context) error {
		_, err := admin.For(r.client).PutPolicy(ctx, p, "")
		return err
	})
	r.advance(20 * time.Second)
}

// remove removes a policy, and waits for the run that this starts.
func (r policyRig) remove(name string) {
	r.step("remove a policy", func(ctx context.Context) error {
		_, err := admin.For(r.client).RemovePolicy(ctx, name)
		return err
	})
	r.advance(20 * time.Second)
}

func (r policyRig) wantSettings(name string, pinned bool, replicas int32) {
	r.t.Helper()
	var s *dfs.FileStatus
	r.step("stat", func(ctx context.Context) (err error) {
		s, err = r.client.Stat(ctx, name)
		return err
	})
	if s.Pinned != pinned || s.ReplicationMin != replicas {
		r.t.Errorf("%s: pinned %v with %d replicas, want %v with %d",
			name, s.Pinned, s.ReplicationMin, pinned, replicas)
	}
}

// TestPolicySettingsEnd checks each way in which a policy can stop matching a file. What the policy
// gave must end, and what a user set must stay.
func TestPolicySettingsEnd(t *testing.T) {
	// Each function returns the directory that then has the files.
	for name, change := range map[string]func(policyRig) string{
		"the files age": func(r policyRig) string {
			r.advance(75 * time.Minute)
			return "/in/d"
		},
		"the policy is removed": func(r policyRig) string {
			r.remove("hot")
			return "/in/d"
		},
		"the policy is removed while no worker runs, and the leader fails": func(r policyRig) string {
			for _, w := range r.c.Workers {
				w.Crash()
			}
			r.remove("hot")
			leader := r.c.Leader()
			r.c.CrashMaster(leader)
			r.restart(leader, 0, 1, 2)
			r.advance(time.Minute)
			return "/in/d"
		},
		"the policy gets another pattern": func(r policyRig) string {
			p := hotPolicy()
			p.Pattern = "/in/*/other"
			r.put(p)
			return "/in/d"
		},
		"the policy gets another action": func(r policyRig) string {
			r.put(&proto.Policy{Name: "hot", Pattern: "/in", Pin: new(false), Replicas: new(int32(0))})
			return "/in/d"
		},
		"the directory is renamed": func(r policyRig) string {
			r.advance(25 * time.Minute) // Policy runs now skip what is unchanged.
			r.step("rename", func(ctx context.Context) error { return r.client.Rename(ctx, "/in/d", "/out") })
			r.advance(11 * time.Minute)
			return "/out"
		},
		"a job moves the files to another store": func(r policyRig) string {
			r.step("mount", func(ctx context.Context) error {
				return admin.For(r.client).Mount(ctx, admin.Mount{Path: "/cold", URI: storeURI})
			})
			r.waitForJob(r.submitJob(&proto.JobSpec{Kind: job.Move, Paths: []string{"/in/d"}, Target: "/cold/moved"}))
			return "/cold/moved"
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newPolicyRig(t)
			dir := change(r)
			r.wantSettings(dir+"/f", false, 0)
			r.wantSettings(dir+"/own", true, 1)
		})
	}
}

// TestPolicySettingsOverlap checks that a setting stays while another policy or a user asks for it,
// also if the user asked after the policy.
func TestPolicySettingsOverlap(t *testing.T) {
	r := newPolicyRig(t)
	r.put(&proto.Policy{Name: "all", Pattern: "/in/d", Pin: new(true), Replicas: new(int32(3))})
	r.wantSettings("/in/d/f", true, 2)

	r.remove("hot")
	r.wantSettings("/in/d/f", true, 3)

	r.step("pin", func(ctx context.Context) error { return r.client.Pin(ctx, "/in/d/f") })
	r.remove("all")
	r.wantSettings("/in/d/f", true, 0)
}
