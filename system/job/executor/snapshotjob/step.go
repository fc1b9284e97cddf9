// Package snapshotjob runs the jobs that create, import and remove dataset snapshots.
//
// Such a job is a sequence of steps. Each starts from the cursor that the scheduler has journaled,
// and returns the next one. A step may be repeated, also by two executors at once, but only one
// result counts. So a step stores everything that its cursor refers to before it returns, and the
// steps with visible effects act only on what an earlier cursor has fixed.
package snapshotjob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// stepTime is how long a step takes on new work.
const stepTime = 2 * time.Second

// Step is one step of a job. The caller sets the exported fields.
type Step struct {
	Host      host.Host
	Spec      *proto.JobSpec
	Owner     dfs.Identity
	Client    *client.Client // acts as Owner, and follows no symbolic links
	Superuser *client.Client
	OpenStore func(context.Context, dfs.MountID) (ufs.Store, func(), error)
	// Pace blocks until the job's rate limits allow the bytes and requests.
	Pace func(ctx context.Context, bytes, requests int64) error
	// Warn and Count report to the job's owner. Calls may be concurrent.
	Warn  func(text string)
	Count func(*proto.JobCounts)
	// Retries reports whether the step will be repeated after an error.
	Retries func(error) bool

	cursor
	opening  *host.Mutex // guards stores and releases
	stores   map[uint64]ufs.Store
	releases []func()
}

// phase is the next thing that a job does. The values are journaled.
type phase string

const (
	starting   phase = ""
	syncing    phase = "sync"
	locking    phase = "lock"
	walking    phase = "walk"
	describing phase = "describe"
	rechecking phase = "recheck"
	publishing phase = "publish"
	forgetting phase = "forget"
	sweeping   phase = "sweep"
	finished   phase = "finished"
)

// cursor is the state of a job. It is encoded as a line of JSON, followed by the checkpoint.
type cursor struct {
	Steps  int // makes each cursor unique
	Phase  phase
	Record *proto.DatasetSnapshot
	Lock   repository.LockState

	Load       []byte   // of the sync
	Position   position // of the walk
	Recheck    string
	Totals     totals
	checkpoint []byte // of the manifest.Builder
}

type totals struct {
	ManifestBytes, NewManifestBytes, CopiedBytes int64
	Skipped, Archived, LeavingLinks, Unversioned int64
}

// Run runs the step that follows a cursor, which is empty at first. It returns the next cursor, or
// nil and any result after the last step.
func (s *Step) Run(ctx context.Context, from []byte) (next []byte, result *proto.SnapshotResult, err error) {
	if line, checkpoint, ok := bytes.Cut(from, []byte("\n")); ok {
		if err := json.Unmarshal(line, &s.cursor); err != nil {
			return nil, nil, s.errorf(dfs.Corrupted, s.dir(), "the job's cursor is malformed: submit the job again")
		}
		s.checkpoint = checkpoint
	}

	if err := s.advance(ctx); err != nil {
		return nil, nil, err
	}
	if s.Phase == finished {
		return nil, s.result(), nil
	}

	s.Steps++
	line, err := json.Marshal(s.cursor)
	return slices.Concat(line, []byte("\n"), s.checkpoint), nil, err
}

func (s *Step) advance(ctx context.Context) error {
	s.opening = host.NewMutex(s.Host)
	s.stores = map[uint64]ufs.Store{}
	defer func() {
		for _, release := range s.releases {
			release()
		}
	}()

	switch s.Spec.Kind {
	case job.CreateSnapshot:
		return s.create(ctx)
	case job.ImportSnapshot:
		return s.importStored(ctx)
	case job.RemoveSnapshot:
		return s.remove(ctx)
	case job.PruneSnapshots:
		return s.prune(ctx)
	case job.CleanUpSnapshot:
		return s.cleanUp(ctx)
	}
	return s.errorf(dfs.UnsupportedFeature, s.dir(), "this worker does not support such jobs: upgrade it")
}

func (s *Step) result() *proto.SnapshotResult {
	if s.Record == nil || s.Record.Removing {
		return nil
	}
	return &proto.SnapshotResult{
		Snapshot: s.Record, ManifestBytes: s.Totals.ManifestBytes, NewManifestBytes: s.Totals.NewManifestBytes,
		CopiedBytes: s.Totals.CopiedBytes, Skipped: s.Totals.Skipped,
	}
}

func (s *Step) dir() dfs.Path { return dfs.Path(s.Spec.Paths[0]) }

func (s *Step) errorf(kind dfs.Kind, p dfs.Path, format string, args ...any) error {
	return dfs.Errorf(kind, s.Spec.Kind, string(p), format, args...)
}

// store returns the store of an under-store mount, which stays open until the step ends.
func (s *Step) store(ctx context.Context, mount uint64) (ufs.Store, error) {
	if err := s.opening.Lock(ctx); err != nil {
		return nil, err
	}
	defer s.opening.Unlock()

	if s.stores[mount] == nil {
		store, release, err := s.OpenStore(ctx, dfs.MountID(mount))
		if err != nil {
			return nil, err
		}
		s.stores[mount] = store
		s.releases = append(s.releases, release)
	}
	return s.stores[mount], nil
}

func (s *Step) openRepository(ctx context.Context, source *proto.SnapshotSource) (*repository.Repository, error) {
	store, err := s.store(ctx, source.RepositoryMount)
	if err != nil {
		return nil, err
	}
	return &repository.Repository{Host: s.Host, Store: store, Dir: source.RepositoryDir, Pace: s.Pace}, nil
}

func sameRepository(a, b *proto.SnapshotSource) bool {
	return a.GetRepositoryMount() == b.GetRepositoryMount() && a.GetRepositoryDir() == b.GetRepositoryDir()
}

// newRecord returns the parts of the snapshot's record that the job's submission has fixed.
func (s *Step) newRecord() *proto.DatasetSnapshot {
	spec := s.Spec.Snapshot
	return &proto.DatasetSnapshot{
		Directory: string(s.dir()), Name: spec.Name, Repository: spec.Repository, Source: gproto.CloneOf(spec.Source),
		Owner: cmp.Or(spec.Owner, s.Owner.User), Group: spec.Group,
	}
}
