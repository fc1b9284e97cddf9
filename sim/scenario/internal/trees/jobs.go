package trees

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// This file has the changes that jobs and policies make.

func (s *script) jobSpec(kind string, target dfs.Path) *proto.JobSpec {
	return &proto.JobSpec{Kind: kind, Paths: []string{string(s.dir)}, Target: string(target)}
}

// copied returns es with a copy of the tree at from, written through to the store.
func copied(es oracle.Entries, from, to dfs.Path) oracle.Entries {
	result := es
	for _, p := range es.Below(from) {
		e := es[p]
		e.WriteType = dfs.WriteThrough
		result = with(result, to+p[len(from):], e)
	}
	return result
}

// prepareTarget returns a target on either mount. It may already have files, some of them with the
// names of files in the tree.
func (s *script) prepareTarget(ctx context.Context) (dfs.Path, error) {
	m := s.otherMount()
	if s.Rand.IntN(3) == 0 {
		m, _ = s.mountOf(s.dir)
	}

	to := s.newTarget(m)
	if s.Rand.IntN(2) == 0 {
		return to, nil
	}

	// Files with the same size and time would count as unchanged.
	if err := s.Node.Sleep(ctx, time.Second); err != nil {
		return to, err
	}

	paths := []dfs.Path{to + "-", s.randomPath(to), s.randomPath(to)}
	if p, ok := user.Choose(s.User, s.files(s.dir)); ok {
		paths = append(paths, to+p[len(s.dir):])
	}
	for _, p := range paths {
		if err := s.write(ctx, p, s.newEntry(p, dfs.WriteCacheThrough)); err != nil {
			return to, err
		}
	}
	return to, nil
}

func (s *script) copyJob(ctx context.Context) error {
	to, err := s.prepareTarget(ctx)
	if err != nil {
		return err
	}

	spec := s.jobSpec(job.Copy, to)
	spec.Verify = s.Rand.IntN(2) == 0
	spec.Delete = s.Rand.IntN(2) == 0
	base := s.model()
	if spec.Delete {
		base = base.Without(to)
	}

	if err := s.runJob(ctx, spec, copied(base, s.dir, to)); err != nil {
		return err
	}

	if p, ok := user.Choose(s.User, s.files(s.dir)); ok && s.Rand.IntN(2) == 0 {
		return s.copyAgain(ctx, spec, p)
	}
	if s.Rand.IntN(2) == 0 {
		s.dir = to
	}
	return nil
}

// copyAgain repeats a copy job after the file p or its copy has been overwritten, with as many
// bytes.
func (s *script) copyAgain(ctx context.Context, spec *proto.JobSpec, p dfs.Path) error {
	to := dfs.Path(spec.Target)
	if s.Rand.IntN(2) == 0 {
		p = to + p[len(s.dir):]
	}

	e := s.model()[p]
	e.Content = s.NewFile(p, e.Size).Content
	e.WriteType = dfs.WriteCacheThrough
	if err := s.write(ctx, p, e); err != nil {
		return err
	}
	return s.runJob(ctx, spec, copied(s.model(), s.dir, to))
}

// copyWithoutReplacing copies onto files that must stay, which makes the job fail.
func (s *script) copyWithoutReplacing(ctx context.Context) error {
	to, err := s.prepareTarget(ctx)
	if err != nil {
		return err
	}

	after := copied(s.model(), s.dir, to)
	maps.Copy(after, s.model())
	s.allow(after)

	spec := s.jobSpec(job.Copy, to)
	spec.NoReplace = true
	j, err := admin.For(s.Client).SubmitJob(ctx, spec)
	if err == nil {
		j, err = s.AwaitJob(ctx, j)
	}
	if err == nil && (j.State == proto.JobState_JOB_DONE || s.Run.MustSucceed()) {
		s.settle(after)
	}
	return err
}

// removeMatches removes the entries of the tree whose names begin with "a" and have two characters.
func (s *script) removeMatches(ctx context.Context) error {
	after := s.model().Without(s.dir + "/a-").Without(s.dir + "/a!").Without(s.dir + "/a0")
	spec := &proto.JobSpec{Kind: job.Remove, Paths: []string{string(s.dir + "/a?")}}
	err := s.apply(after, func() error { return s.RunJob(ctx, spec) })
	if !s.has(s.dir) {
		s.dir = ""
	}
	return err
}

func (s *script) moveJob(ctx context.Context) error {
	to, err := s.prepareTarget(ctx)
	if err != nil {
		return err
	}

	from := s.dir
	after := copied(s.model(), from, to)
	if m, _ := s.mountOf(from); m.Path.Contains(to) { // A rename does not persist files.
		after = s.model().Copy(from, to)
	}

	spec := s.jobSpec(job.Move, to)
	spec.Verify = s.Rand.IntN(2) == 0
	if err := s.runJob(ctx, spec, after.Without(from)); err != nil || len(s.outcomes.Possible) > 1 || s.has(from) {
		return err
	}

	s.dir = to
	return s.left(ctx, from)
}

func (s *script) removeJob(ctx context.Context) error {
	dir := s.dir
	err := s.runJob(ctx, s.jobSpec(job.Remove, ""), s.model().Without(dir))
	if err != nil || len(s.outcomes.Possible) > 1 {
		return err
	}
	return s.left(ctx, dir)
}

// runJob runs a job that leads to the state after. The job may be a dry run, or be disturbed.
func (s *script) runJob(ctx context.Context, spec *proto.JobSpec, after oracle.Entries) error {
	switch n := s.Rand.IntN(8); {
	case n == 0 && spec.Target != "":
		spec.DryRun = true
		if err := s.RunJob(ctx, spec); err != nil {
			return err
		}
		if err := s.check(ctx, s.Client); err != nil {
			return err
		}
		spec.DryRun = false
	case n <= 2:
		return s.runInterrupted(ctx, spec, after)
	case n <= 4 && spec.Kind == job.Move:
		return s.moveDuringWrite(ctx, spec, after)
	}
	return s.apply(after, func() error { return s.RunJob(ctx, spec) })
}

// pause sleeps for a random time of up to about a second, and mostly much less.
func (s *script) pause(ctx context.Context) error {
	return s.Node.Sleep(ctx, time.Duration(s.Rand.Int64N(int64(time.Millisecond)<<s.Rand.IntN(11))))
}

// runInterrupted cancels a job midway, or has a store refuse one of its files. A job that reports
// success must have done all its work nevertheless. Otherwise, running it again must finish it.
func (s *script) runInterrupted(ctx context.Context, spec *proto.JobSpec, after oracle.Entries) error {
	s.allow(after)
	repair := func() {}
	victim, refuses := user.Choose(s.User, s.files(s.dir))
	refuses = refuses && s.Rand.IntN(3) > 0
	if refuses {
		if spec.Target != "" && s.Rand.IntN(2) == 0 {
			victim = dfs.Path(spec.Target) + victim[len(s.dir):]
		}
		kind, _ := user.Choose(s.User, []dfs.Kind{dfs.PermissionDenied, dfs.NoSpace, dfs.UnderStore})
		m, key := s.mountOf(victim)
		repair = m.store.Break(key, kind)
	}
	defer repair()

	j, err := admin.For(s.Client).SubmitJob(ctx, spec)
	if err == nil && refuses {
		err = s.Node.Sleep(ctx, 2*time.Second)
	}
	if err == nil {
		err = s.pause(ctx)
	}
	if err == nil && !refuses {
		_, _ = admin.For(s.Client).ControlJob(ctx, j.Id, proto.ControlJobRequest_CANCEL) // It may have ended.
	}

	repair()
	if err == nil {
		j, err = s.AwaitJob(ctx, j)
	}
	if err != nil {
		return err
	}

	if j.State != proto.JobState_JOB_DONE {
		// The tasks of a canceled job stop within a few seconds.
		if err := s.Node.Sleep(ctx, 5*time.Second); err != nil {
			return err
		}
		if err := s.RunJob(ctx, spec); err != nil && !dfs.IsKind(err, dfs.NotFound) { // The source may be gone.
			return err
		}
	}

	s.settle(after)
	return nil
}

// moveDuringWrite creates or replaces a file in a tree that a job is moving, through the client or
// in the store. The new content must survive, at its old or its new path.
func (s *script) moveDuringWrite(ctx context.Context, spec *proto.JobSpec, after oracle.Entries) error {
	p, replaces := user.Choose(s.User, s.files(s.dir))
	if !replaces || s.Rand.IntN(3) == 0 {
		p = s.dir.Join("late")
	}

	old, exists := s.model()[p]
	m, key := s.mountOf(p)
	to := dfs.Path(spec.Target) + p[len(s.dir):]
	// No writer can win a race safely against a store's removal of a file, which has no condition.
	outside := (!exists || old.IsStored()) && s.Rand.IntN(2) == 0
	e := s.newEntry(p, dfs.WriteCacheThrough)

	before := s.model()
	s.allow(after)
	j, err := admin.For(s.Client).SubmitJob(ctx, spec)
	if err == nil {
		err = s.pause(ctx)
	}
	if err != nil {
		return err
	}

	written := []oracle.Entries{with(before, p, e), with(after, p, e), with(after, to, e)}
	s.outcomes.Possible = append(s.outcomes.Possible, written...)
	if outside {
		err = m.store.Put(key, e.ID(), e.Size)
	} else {
		err = s.put(ctx, p, e)
	}
	if err == nil {
		s.outcomes.Possible = written
	}

	s.dir = "" // Only the final check syncs, and so sees all of the outcome.
	_, err = s.AwaitJob(ctx, j)
	return err
}

// dependentJobs copies the tree and then removes it, with a job that must wait for the copy. The
// copy may be canceled, and then the removal must not run.
func (s *script) dependentJobs(ctx context.Context) error {
	from, to := s.dir, s.newTarget(s.otherMount())
	before := s.model()
	after := copied(before, from, to).Without(from)
	s.allow(after)

	first, err := admin.For(s.Client).SubmitJob(ctx, s.jobSpec(job.Copy, to))
	if err != nil {
		return err
	}

	removal := s.jobSpec(job.Remove, "")
	removal.After = first.Id
	second, err := admin.For(s.Client).SubmitJob(ctx, removal)
	if err != nil {
		return err
	}

	if s.Rand.IntN(2) == 0 {
		_, _ = admin.For(s.Client).ControlJob(ctx, first.Id, proto.ControlJobRequest_CANCEL) // It may have ended.
	}

	s.dir = ""
	second, err = s.AwaitJob(ctx, second)
	if err == nil && second.State == proto.JobState_JOB_DONE {
		s.settle(after)
	}
	return err
}

// persisted returns the model after all files below the tree have been persisted.
func (s *script) persisted() oracle.Entries {
	return s.model().Change(s.dir, func(e oracle.Entry) (oracle.Entry, bool) {
		e.WriteType = dfs.WriteCacheThrough
		return e, true
	})
}

// cacheJob runs a job that must not change what the tree contains.
func (s *script) cacheJob(ctx context.Context) error {
	kind, _ := user.Choose(s.User, []string{job.Load, job.Free, job.Persist, job.Replicate, job.Consistency})
	spec := s.jobSpec(kind, "")
	after := s.model()
	switch kind {
	case job.Load, job.Replicate:
		if s.isStored(s.dir) { // Further replicas come from the store.
			spec.Replicas = 1 + s.Rand.Int32N(2)
		}
	case job.Free:
		spec.Force = s.Rand.IntN(2) == 0
	case job.Persist:
		after = s.persisted()
	case job.Consistency:
		return s.checkJob(ctx, spec)
	}
	return s.apply(after, func() error { return s.RunJob(ctx, spec) })
}

// checkJob changes a file in the store, which a check must report and then repair.
func (s *script) checkJob(ctx context.Context, spec *proto.JobSpec) error {
	spec.Data = true
	stored := slices.DeleteFunc(s.files(s.dir), func(p dfs.Path) bool { return !s.model()[p].IsStored() })
	p, ok := user.Choose(s.User, stored)
	if err := s.check(ctx, s.Client); err != nil || !ok {
		return err
	}

	before := s.model()
	m, key := s.mountOf(p)
	if s.Rand.IntN(2) == 0 {
		s.putOutside([]dfs.Path{p, s.dir.Join("added")}[s.Rand.IntN(2)])
	} else { // Only the cached bytes reveal this change.
		e := before[p]
		e.Content = s.NewFile(p, e.Size).Content
		m.store.Tamper(key, e.ID())
		s.settle(with(before, p, e))
	}

	after := s.model()
	s.allow(before)
	spec.Repair = true
	began := s.Run.World.Sched.Elapsed()
	if err := s.RunJob(ctx, spec); err != nil {
		return err
	}
	if state.ActiveAt(s.Run.Faults.Until, began) { // A worker with a stale copy may have been away.
		s.dir = ""
		return nil
	}

	s.settle(after)
	return s.Node.Sleep(ctx, 3*time.Second) // Workers drop their copies at their next heartbeat.
}

// policy enforces a policy on the files of the tree that are not small, and then removes it. An
// earlier policy may spare a directory.
func (s *script) policy(ctx context.Context) error {
	// A run leaves a file that is being persisted to the next one.
	if err := s.awaitUploads(ctx, s.dir); err != nil {
		return err
	}

	const smallBytes = 100
	main := &proto.Policy{Name: s.top.Name(), Pattern: string(s.dir)}
	if s.Rand.IntN(2) == 0 {
		main.LargerBytes = smallBytes
	}

	exception := &proto.Policy{Name: main.Name + "-spared", Pattern: string(s.dir + "/a")}
	var change func(es oracle.Entries, p dfs.Path) oracle.Entries
	switch s.Rand.IntN(4) {
	case 0:
		main.OlderNs = 1
		main.Expire, exception.Expire = new(true), new(false)
		change = oracle.Entries.Without
	case 1:
		main.OlderNs = 1
		main.MoveTo = string(s.newTarget(s.otherMount()))
		exception.Pattern = string(s.dir + "/none") // Nothing overrides a move.
		exception.Expire = new(false)
		change = func(es oracle.Entries, p dfs.Path) oracle.Entries {
			return copied(es, p, job.MovedPath(main.MoveTo, p)).Without(p)
		}
	case 2:
		main.Persist, exception.Persist = new(true), new(false)
		change = func(es oracle.Entries, p dfs.Path) oracle.Entries {
			e := es[p]
			if !e.IsStored() {
				e.WriteType = dfs.WriteAsyncThrough
			}
			return with(es, p, e)
		}
	case 3:
		main.Free, exception.Free = new(true), new(false)
		change = func(es oracle.Entries, _ dfs.Path) oracle.Entries { return es }
	}

	if s.Rand.IntN(4) == 0 { // No file is that old.
		main.OlderNs = int64(time.Hour)
	}

	after := s.model()
	for _, p := range s.model().Below(s.dir) {
		e := s.model()[p]
		applies := isFile(e) || (e.Symlink != "" && main.GetExpire())
		matches := applies && main.OlderNs <= 1 && (main.LargerBytes == 0 || e.Size > smallBytes)
		if matches && !dfs.Path(exception.Pattern).Contains(p) {
			after = change(after, p)
		}
	}

	// A run leaves a file to the next one if its version changes, as it may after a lost response.
	s.allow(after)
	if err := s.enforce(ctx, exception, main); err != nil || !s.Run.FaultFree() {
		return err
	}

	s.settle(after)
	if !s.has(s.dir) {
		s.dir = ""
	}
	return nil
}

// expireLater keeps a policy in force while the files become old enough for it to remove them. One
// file is rewritten just before the last run, and must stay.
func (s *script) expireLater(ctx context.Context) error {
	const age = 8 * time.Second
	young, ok := user.Choose(s.User, s.files(s.dir))
	if !ok || len(s.Run.Spec.Faults)+len(s.Run.Spec.Buggify) > 0 { // Faults could delay the run.
		return nil
	}

	e := s.newEntry(young, dfs.WriteCacheThrough)
	after := s.model().Change(s.dir, func(e oracle.Entry) (oracle.Entry, bool) { return e, e.Dir })
	policy := &proto.Policy{Name: s.top.Name(), Pattern: string(s.dir), OlderNs: int64(age), Expire: new(true)}
	s.allow(after)

	var written time.Duration
	err := s.apply(with(after, young, e), func() error {
		return s.RunSteps("expire", s.dir,
			func() error { _, err := admin.For(s.Client).PutPolicy(ctx, policy, ""); return err },
			func() error { return s.RunPolicies(ctx) },
			func() error { return s.Node.Sleep(ctx, age) },
			func() error { written = s.Run.World.Sched.Elapsed(); return s.put(ctx, young, e) },
			func() error { return s.RunPolicies(ctx) },
			func() error { _, err := admin.For(s.Client).RemovePolicy(ctx, policy.Name); return err })
	})

	if s.Run.World.Sched.Elapsed()-written > age/2 { // The runs have had much else to do.
		s.allow(after)
	}
	return err
}

// enforce adds policies, waits for a run, and removes them in the opposite order.
func (s *script) enforce(ctx context.Context, policies ...*proto.Policy) error {
	for _, p := range policies {
		if _, err := admin.For(s.Client).PutPolicy(ctx, p, ""); err != nil {
			return err
		}
	}

	failure := s.RunPolicies(ctx)
	for _, p := range slices.Backward(policies) {
		_, err := admin.For(s.Client).RemovePolicy(ctx, p.Name)
		if err != nil && !dfs.IsKind(err, dfs.NotFound) { // The call may have been retried.
			return err
		}
	}
	return failure
}
