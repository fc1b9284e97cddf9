package checks

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Final performs the final check with its own client.
type Final struct {
	*user.User
	users []*user.User
	Jobs  []measure.JobOutcome

	versions   map[dfs.InodeID]uint64   // version of every existing file; nil if unknown
	replicated []*dfs.FileStatus        // files with a minimum replication
	bounded    map[dfs.FileVersion]bool // versions with either replication bound; nil if unknown
}

// checkAll compares each user's files with that user's model, and then checks the files that users
// share. It continues after a violation, so that one run reports as many problems as possible.
func (j *Final) checkAll() {
	if !j.Connect() {
		return
	}
	if j.Run.Spec.NeedsJobs() {
		j.request(func(ctx context.Context) error { return user.Recommission(ctx, j.Client) })
	}

	for _, u := range j.users {
		u.AuditReplicas()
		for _, p := range slices.Clone(u.Tree.Files()) {
			j.checkFile(u, p)
		}

		if u.Tree.Len() > 0 {
			j.request(func(ctx context.Context) error { return j.checkListing(ctx, u, u.Home()) })
			for _, d := range u.Tree.Dirs() {
				j.request(func(ctx context.Context) error { return j.checkListing(ctx, u, d) })
			}
		}

		for _, d := range u.Tree.Indeterminates() {
			u.Tree.CheckResolved(d, func(p dfs.Path, f *oracle.File) bool { return j.matches(p, f, d.Op == "rename") })
		}

		for _, check := range u.FinalChecks {
			j.request(func(ctx context.Context) error { return check(ctx, j.Client) })
		}

		if u.Snapshots != nil {
			j.requestWithin(finalCheckTimeout/2, func(ctx context.Context) error {
				return u.Snapshots.Finish(ctx, j.Client)
			})
		}
	}

	for i := range j.Run.Registers.Len() {
		j.request(func(ctx context.Context) error { return j.checkRegister(ctx, i) })
	}

	j.checkFUSEFiles()
	j.checkLeftovers()
	j.Run.Foreign.CheckAll(j.Run.ForeignIntact)
	if j.Run.MustSucceed() {
		j.Run.Outputs.CheckAllAppeared()
	}

	j.CheckCopies()
	j.request(j.checkContendedDir)
	j.removeHomes()
	if j.Run.Spec.Mix["lock"] > 0 {
		j.requestWithin(finalCheckTimeout/2, j.takeLocks)
	}
	j.requestWithin(finalCheckTimeout/2, j.listAllFiles) // may list thousands of directories in a slow under store
	j.requestWithin(finalCheckTimeout/4, j.checkUsage)
}

// removeHomes removes the files of every second user. That fails if a fault has left a lock or an
// unfinished change behind, and the later checks see whether workers drop the blocks.
func (j *Final) removeHomes() {
	_ = j.Node.Sleep(context.Background(), 3*time.Second) // Workers report what has just been read.
	for i := 1; i < len(j.users); i += 2 {
		home := j.users[i].Home()
		j.request(func(ctx context.Context) error {
			err := j.Client.Remove(ctx, string(home), client.RemoveOptions{Recursive: true, Force: true})
			if _, missing := j.Run.Cluster.Store.Peek(state.StorePath(home)); err == nil && missing == nil {
				j.Run.Violations.Report("persisted", "%s was removed, but the under store still has it", home)
			}
			return err
		})
	}
}

// takeLocks checks that the shared files can be locked, now that all users have released them.
func (j *Final) takeLocks(ctx context.Context) error {
	for s, err := range j.Client.List(ctx, string(state.LocksDir)) {
		for i := 0; i < 2 && err == nil; i++ {
			l := dfs.Lock{Flock: i == 0, Exclusive: true, Owner: 1, End: dfs.LockEnd}
			r := filelock.Request{Lock: l, File: s.ID, Path: s.Path, By: &filelock.Handle{}, Wait: true}
			_, err = filelock.For(j.Client).Lock(ctx, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// listAllFiles records the versions of all files. After an error it leaves them unknown, because a
// partial list would make existing files look deleted.
func (j *Final) listAllFiles(ctx context.Context) error {
	there := map[dfs.InodeID]uint64{}
	bounded := map[dfs.FileVersion]bool{}
	err := j.Client.WalkDir(ctx, "/", func(_ string, s *dfs.FileStatus, err error) error {
		if err == nil && !s.IsDir() {
			there[s.ID] = s.Version
			if s.ReplicationMin > 0 || s.ReplicationMax > 0 {
				bounded[s.File()] = true
			}
			if !s.Completed {
				there[s.ID] = beingWritten
			} else if s.ReplicationMin > 0 && s.Persist == dfs.Persisted {
				j.replicated = append(j.replicated, s)
			}
		}
		return err
	})
	if err == nil {
		j.versions = there
		j.bounded = bounded
	}
	return err
}

// request calls the function do with the operation timeout, and reports any error except NotFound
// as a violation. The function do must handle NotFound itself, because request cannot determine
// whether the file should exist.
func (j *Final) request(do func(ctx context.Context) error) {
	j.requestWithin(user.OperationTimeout, do)
}

// requestWithin is like request with a different timeout.
func (j *Final) requestWithin(limit time.Duration, do func(ctx context.Context) error) {
	ctx, cancel := j.Node.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := do(ctx); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		j.Run.Violations.Report("workload", "a request failed although no fault is active: %v", err)
	}
}

// checkFile checks one acknowledged file: its status, every block that no fault has destroyed, and
// its object in the under store.
func (j *Final) checkFile(u *user.User, p dfs.Path) {
	f := u.Tree.File(p)
	inStore := f.WrittenThrough()
	j.request(func(ctx context.Context) error {
		s, err := j.Client.Stat(ctx, string(p))
		if err != nil {
			return u.CheckReadError(ctx, p, f, err)
		}

		u.Tree.CheckStatus(p, s)
		lost := j.Run.Disks.LostBlocks(s, f)
		if f.WriteType != dfs.WriteMustCache && len(lost) == 0 && s.Persist != dfs.Persisted &&
			!j.isHeldBack(ctx, s) {
			j.Run.Violations.Report("persisted", "%s was written with %v and is %v after everything has settled",
				p, f.WriteType, s.Persist)
		}

		inStore = inStore || s.Persist == dfs.Persisted
		err = j.readExcept(ctx, s, lost, func(got []byte, offset, length int64) {
			oracle.Contents{Log: j.Run.Violations}.CheckRead(j.ID, p, f.Content, got, offset, length)
		})
		if dfs.IsKind(err, dfs.NotFound) {
			u.Tree.ReportLost(p, err)
		}
		return err
	})

	if inStore {
		j.Run.CheckStored(u.ID, p, f)
	}
}

// isHeldBack reports whether s is a marker that must follow a file which is still unpersisted. That
// file is checked separately: a fault may have destroyed it.
func (j *Final) isHeldBack(ctx context.Context, s *dfs.FileStatus) (held bool) {
	rank := ufs.RankOf(s.Name, s.Length)
	err := j.Client.WalkDir(ctx, string(s.Path.Parent()), func(_ string, other *dfs.FileStatus, err error) error {
		if err == nil && !other.IsDir() && other.Persist == dfs.ToBePersisted {
			held = held || ufs.RankOf(other.Name, other.Length) < rank
		}
		return err
	})
	return held && err == nil
}

// readExcept reads all blocks of a file except the listed ones, and passes each result to visit.
func (j *Final) readExcept(
	ctx context.Context, s *dfs.FileStatus, skip []uint32, visit func(got []byte, offset, length int64),
) error {
	if len(skip) == 0 {
		got, err := j.Client.ReadFile(ctx, string(s.Path))
		if err == nil {
			visit(got, 0, s.Length)
		}
		return err
	}

	f, err := j.Client.Open(ctx, string(s.Path))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	for index := range s.Blocks() {
		if slices.Contains(skip, index) {
			continue
		}
		offset := int64(index) * s.BlockSize
		length := min(s.BlockSize, s.Length-offset)
		got, err := user.ReadAt(f, offset, length)
		if err != nil {
			return err
		}
		visit(got, offset, length)
	}
	return nil
}

// checkListing compares the entries of a directory with the user's model.
func (j *Final) checkListing(ctx context.Context, u *user.User, dir dfs.Path) error {
	var names []string
	for s, err := range j.Client.List(ctx, string(dir)) {
		if err != nil {
			return err
		}
		names = append(names, s.Name)
	}
	u.Tree.CheckListing(dir, names)
	return nil
}

// matches reports whether p holds f, or does not exist if f is nil. An incomplete file counts as
// nonexistent, and blocks that faults have destroyed are skipped.
//
// matches first forces a metadata sync of p, because a failed mutation may have reached the under
// store but not the namespace. A renamed file that is discovered by a sync has lost its attributes,
// so callers set contentOnly for renames to skip comparing them.
func (j *Final) matches(p dfs.Path, f *oracle.File, contentOnly bool) bool {
	there := false
	j.request(func(ctx context.Context) error {
		s, err := j.Client.Stat(ctx, string(p), client.WithSyncInterval(0))
		if err != nil || !s.Completed {
			there = f == nil
			return err
		}
		if f == nil || s.Length != f.Size {
			return nil
		}
		if !contentOnly && ((f.Mode != 0 && f.Mode != s.Mode) || string(s.Xattr[oracle.AttributeName]) != f.Attribute) {
			return nil
		}

		lost := j.Run.Disks.LostBlocks(s, f)
		if f.WriteType != dfs.WriteMustCache && len(lost) == 0 && s.Persist != dfs.Persisted &&
			!j.isHeldBack(ctx, s) {
			return nil
		}

		there = true
		return j.readExcept(ctx, s, lost, func(got []byte, offset, length int64) {
			there = there && f.FirstMismatch(got, offset, length) < 0
		})
	})
	return there
}

// checkRegister reads register i (see oracle.Registers) one last time, to verify that it has not
// gone back to an older value.
func (j *Final) checkRegister(ctx context.Context, i int) error {
	p := j.Run.Registers.Path(i)
	l := j.Run.Registers.BeginRead(i, j.ID)
	text := []byte(nil)
	err := error(nil)
	if j.Run.Registers.InContent(i) {
		text, err = j.Client.ReadFile(ctx, string(p))
	} else {
		text, err = j.Client.Xattr(ctx, string(p), oracle.AttributeName)
	}

	switch {
	case err == nil:
		j.Run.Registers.EndRead(l, text)
	case dfs.IsKind(err, dfs.NotFound):
		j.Run.Registers.EndReadNotFound(l, err)
	}
	return err
}

// checkLeftovers reports files in the under store that no client's model accounts for. Such a file
// would reappear in the namespace at the next metadata sync. Only the users' home directories are
// scanned, because there may be ten million shared files.
func (j *Final) checkLeftovers() {
	known := map[dfs.Path]*user.User{}
	for _, u := range j.users {
		known[u.Home()] = u
	}
	for _, home := range slices.Sorted(maps.Keys(known)) {
		j.checkLeftoversIn(known[home], home)
	}
}

// checkLeftoversIn recursively scans one directory of the under store. The listing omits Forebay's
// temporary objects, which are harmless because a later startup removes them.
func (j *Final) checkLeftoversIn(u *user.User, dir dfs.Path) {
	for e, err := range j.Run.Store.List(context.Background(), string(dir[1:]), "") {
		if err != nil {
			return // the directory does not exist
		}

		p := dir.Join(e.Name)
		switch {
		case e.Dir:
			j.checkLeftoversIn(u, p)
		case u.Tree.File(p) == nil && !u.Tree.IsIndeterminate(p):
			j.Run.Violations.Report("persisted",
				"the under store has %s, which client %d removed, renamed or never wrote", p, u.ID)
		}
	}
}

// CheckCopies verifies the copies of /shared that successful copy and move jobs have left in the
// under store. It skips a copy that a later job modified or failed to move, because the expected
// contents are then unknown.
func (j *Final) CheckCopies() {
	var copies []string
	for i, submitted := range j.Run.Spec.Jobs {
		whole := submitted.Path == "/shared" || slices.Contains(copies, submitted.Path)
		copies = slices.DeleteFunc(copies, func(dir string) bool { return submitted.Modifies(dfs.MustPath(dir)) })
		if whole && submitted.Target != "" && j.Jobs[i].State == "done" {
			copies = append(copies, submitted.Target)
		}
	}

	for _, dir := range copies {
		for i := range j.Run.Spec.Files {
			f := &oracle.File{Content: j.Run.SharedContent(i), WriteType: dfs.WriteThrough}
			p := dfs.MustPath(dir + strings.TrimPrefix(string(f.Name), "/shared"))
			j.Run.CheckStored(j.ID, p, f)
		}
	}
}

// checkContendedDir compares the files under state.ContendedDir in the namespace with those in the
// under store. It syncs the namespace first only if a mutation had an unknown outcome, because the
// under store may then be ahead.
func (j *Final) checkContendedDir(ctx context.Context) error {
	var opts []client.ListOption
	if j.Run.ContendedIndeterminate {
		opts = append(opts, client.WithSyncInterval(0))
	}

	known := map[dfs.Path]bool{}
	err := j.Client.WalkDir(ctx, string(state.ContendedDir), func(visited string, s *dfs.FileStatus, err error) error {
		p := dfs.Path(visited)
		if err == nil && !s.IsDir() && !j.Run.ContendedFailedWrites[s.Name] {
			known[p] = true
		}
		return err
	}, opts...)
	if err != nil {
		return err
	}

	stored := map[dfs.Path]bool{}
	if err := j.listStored(ctx, state.ContendedDir, stored); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	oracle.StoreConsistency{Log: j.Run.Violations}.Check(known, stored)
	return nil
}

// listStored adds the under store's files below dir to all. Temporary objects are not listed.
func (j *Final) listStored(ctx context.Context, dir dfs.Path, all map[dfs.Path]bool) error {
	for e, err := range j.Run.Store.List(ctx, string(dir[1:]), "") {
		switch p := dir.Join(e.Name); {
		case err != nil:
			return err
		case e.Dir:
			if err := j.listStored(ctx, p, all); err != nil {
				return err
			}
		case !j.Run.ContendedFailedWrites[e.Name]:
			all[p] = true
		}
	}
	return nil
}

// checkUsage compares the totals of every directory with a listing.
func (j *Final) checkUsage(ctx context.Context) error {
	before, err := admin.For(j.Client).KnownUsage(ctx, dfs.Root)
	if err != nil {
		return err
	}

	listed, reported := map[dfs.Path]oracle.Totals{}, map[dfs.Path]oracle.Totals{}
	err = j.Client.WalkDir(ctx, "/", func(_ string, s *dfs.FileStatus, err error) error {
		if err != nil {
			return err
		}

		for p := s.Path; !p.IsRoot(); {
			p = p.Parent()
			sum := listed[p]
			if s.IsDir() {
				sum.Directories++
			} else {
				sum.Files++
				sum.Bytes += s.Length
			}
			listed[p] = sum
		}

		if s.IsDir() && len(reported) < maxUsageChecks {
			u, err := admin.For(j.Client).KnownUsage(ctx, s.Path)
			reported[s.Path] = user.TotalsOf(u)
			return err
		}
		return nil
	}, client.WithoutSync())

	after, errAfter := admin.For(j.Client).KnownUsage(ctx, dfs.Root)
	// A policy was at work.
	if err != nil || errAfter != nil || user.TotalsOf(before) != user.TotalsOf(after) {
		return cmp.Or(err, errAfter)
	}

	reported[dfs.Root] = user.TotalsOf(after)
	for _, p := range slices.Sorted(maps.Keys(reported)) {
		oracle.Usage{Log: j.Run.Violations}.Check(p, reported[p], listed[p])
	}
	return nil
}

// maxUsageChecks limits the directories whose totals checkUsage requests.
const maxUsageChecks = 500
