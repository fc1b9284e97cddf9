package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

const (
	epochFiles = 40
	// revalidationRequests is the most that keeping one small directory fresh may cost per
	// interval: the directory's own attributes, the lookups that pay for a listing, and the
	// listing. Each outside change may cost as much again.
	revalidationRequests = 8
)

// epoch looks up every file of the user's data set in random order, while another program sometimes
// replaces one. It checks that no change stays unseen for longer than the sync interval, and that
// the requests to the store grow with the time but not with the number of reads.
func epoch(ctx context.Context, u *user.User) error {
	if u.DataSet == nil {
		return createDataSet(ctx, u)
	}

	set := u.DataSet
	if u.Rand.IntN(set.Epochs+1) == 0 { // Changes become rare, so that the default interval can grow.
		if err := changeDataSet(u, u.Rand.IntN(epochFiles)); err != nil {
			return err
		}
	}

	var opts []client.StatOption
	if u.Run.Settings.Master.Root.Sync == "auto" { // The data set is too small to count as bulk work.
		opts = append(opts, client.AsBulkWork())
	}

	set.Epochs++
	for _, i := range u.Rand.Perm(epochFiles) {
		began := u.Run.World.Sched.Elapsed()
		s, err := u.Client.Stat(ctx, string(set.Path(i)), opts...)
		if err != nil {
			return err
		}
		checkStaleness(u, i, s.Length, began)
	}

	checkRevalidationCost(u)
	return nil
}

// createDataSet writes the files directly to the under store, and has Forebay list them.
func createDataSet(ctx context.Context, u *user.User) error {
	set := &user.DataSet{Dir: u.Scratch(), Replaced: make([][]time.Duration, epochFiles)}
	for i := range epochFiles {
		f := u.NewFile(set.Path(i), 0)
		if err := u.Run.Cluster.Store.Put(state.StorePath(f.Name), f.ID(), 0); err != nil {
			return err
		}
	}

	if _, err := listNames(ctx, u, set.Dir, client.WithSyncInterval(0)); err != nil {
		return err
	}

	set.Created = u.Run.World.Sched.Elapsed()
	set.Requests = u.Run.Cluster.Store.CountBelow(state.StorePath(set.Dir))
	u.DataSet = set
	return nil
}

// changeDataSet replaces file i with one that is a byte longer.
func changeDataSet(u *user.User, i int) error {
	set := u.DataSet
	set.Changes++
	set.Replaced[i] = append(set.Replaced[i], u.Run.World.Sched.Elapsed())

	f := u.NewFile(set.Path(i), int64(len(set.Replaced[i])))
	return u.Run.Cluster.Store.Put(state.StorePath(f.Name), f.ID(), f.Size)
}

// checkStaleness checks the length that a lookup of file i, which started at began, has returned.
func checkStaleness(u *user.User, i int, length int64, began time.Duration) {
	bound := u.Run.Spec.SyncInterval
	replaced := u.DataSet.Replaced[i]
	if bound == 0 || length >= int64(len(replaced)) {
		return
	}

	bound += bound / 4 // Clocks may run slow.
	excused := !u.Run.StoreHealthySince(began) || state.ActiveAt(u.Run.Faults.JumpUntil, began-bound) ||
		u.Run.World.Sched.Elapsed()-began >= slowSync
	if age := began - replaced[length]; age > bound && !excused {
		u.Run.Violations.Report("staleness", "client %d: %s still has the version that was replaced %v ago",
			u.ID, u.DataSet.Path(i), age)
	}
}

// slowSync is the time after which the leader may take a slow sync for an outage of the store.
const slowSync = time.Second

// checkRevalidationCost checks the requests for the user's data set, unless faults have added some.
func checkRevalidationCost(u *user.User) {
	if !u.Run.FaultFree() || u.Run.Spec.Store.Model != "" || len(u.Run.Spec.Limits) > 0 {
		return
	}

	set := u.DataSet
	allowed := uint64(0)
	if interval := min(u.Run.Spec.SyncInterval, dfs.MinAutoSync); interval > 0 {
		periods := 1 + (u.Run.World.Sched.Elapsed()-set.Created)/(interval*3/4)
		allowed = revalidationRequests * uint64(int(periods)+set.Changes)
	}

	if *set.Requests > allowed {
		u.Run.Violations.Report("store requests", "client %d: %d reads of %s cost %d requests, want at most %d",
			u.ID, set.Epochs*epochFiles, set.Dir, *set.Requests, allowed)
	}
}
