package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/job"
)

// twoStores is a cluster with default settings, a healthy store at /, and one at /hung that a test
// can stall.
type twoStores struct {
	*slowStore
	hung      *store.Store
	hungPaths []string
}

func onTwoStores(t *testing.T, test func(context.Context, *twoStores)) {
	onSlowConfig(t, Config{Workers: 1, WorkerBytes: 512 << 20, Jobs: true}, func(ctx context.Context, s *slowStore) {
		perTask := job.TaskFiles.Default
		set := store.Dataset{Dir: "set/%02d", File: "%06d", Files: 6 * perTask, PerDir: perTask, Size: 100}
		hung, uri, err := s.AddStore("hung")
		s.check(err)
		s.check(hung.Declare(set))
		s.check(admin.For(s.client).Mount(ctx, admin.Mount{Path: "/hung", URI: uri}))
		_, err = s.client.LoadMetadata(ctx, "/hung", true)
		s.check(err)

		two := &twoStores{slowStore: s, hung: hung}
		for i := range set.Files {
			two.hungPaths = append(two.hungPaths, "/hung/"+set.Path(i))
		}
		test(ctx, two)
	})
}

func (s *twoStores) stall(on bool) { s.check(s.hung.SetFaults(store.Faults{Stalled: on})) }

// within fails the test unless holds returns true before limit has passed in virtual time.
func (s *twoStores) within(ctx context.Context, limit time.Duration, what string, holds func() bool) {
	s.Helper()
	for deadline := s.node.Now().Add(limit); !holds(); s.check(s.node.Sleep(ctx, time.Second)) {
		if s.node.Now().After(deadline) {
			s.Errorf("not within %v: %s", limit, what)
			return
		}
	}
}
