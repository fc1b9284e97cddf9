package admin

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/snapshot/repository"
)

// SnapshotOptions configure a job for a dataset snapshot. The zero value selects the defaults.
type SnapshotOptions struct {
	// Repository is the directory that has the repository, if not the snapshot's own.
	Repository dfs.Path
	// Copy makes a creation copy the files to the repository.
	Copy bool

	Owner, Group string
	Mode         *uint32 // only the bits 0444

	SkipUnmappable bool
	MaxRate        int64 // bytes per second
	MaxRequests    int32 // under-store requests per second
}

// Job returns the argument of SubmitJob for a kind such as job.CreateSnapshot.
func (o SnapshotOptions) Job(kind string, dir dfs.Path, name string) *pb.JobSpec {
	return &pb.JobSpec{
		Kind: kind, Paths: []string{string(dir)},
		SkipUnmappable: o.SkipUnmappable, MaxRate: o.MaxRate, MaxRequests: o.MaxRequests,
		Snapshot: &pb.SnapshotSpec{
			Name: name, Repository: string(o.Repository), Copy: o.Copy,
			Owner: o.Owner, Group: o.Group, Mode: o.Mode,
		},
	}
}

// CreateSnapshot creates dir/.snapshot/name. Like the next three methods, it submits a job and
// waits for it. The job continues if ctx ends.
func (c *Client) CreateSnapshot(
	ctx context.Context, dir dfs.Path, name string, o SnapshotOptions,
) (*SnapshotInfo, error) {
	j, err := c.RunJob(ctx, o.Job(job.CreateSnapshot, dir, name))
	return DescribeSnapshotJob(j), err
}

// ImportSnapshot makes a snapshot from the repository in another directory appear at
// dir/.snapshot/name, without writing to a store. Only the superuser may call it.
func (c *Client) ImportSnapshot(
	ctx context.Context, dir dfs.Path, name string, o SnapshotOptions,
) (*SnapshotInfo, error) {
	j, err := c.RunJob(ctx, o.Job(job.ImportSnapshot, dir, name))
	return DescribeSnapshotJob(j), err
}

// RemoveSnapshot removes a dataset snapshot, which takes at least snapshot.Lease. The warnings say
// what remains in its repository.
func (c *Client) RemoveSnapshot(ctx context.Context, dir dfs.Path, name string) (warnings []string, err error) {
	j, err := c.RunJob(ctx, SnapshotOptions{}.Job(job.RemoveSnapshot, dir, name))
	return j.GetProblems(), err
}

// PruneSnapshots removes the chunks and copies that no snapshot uses from the repository in dir.
func (c *Client) PruneSnapshots(ctx context.Context, dir dfs.Path) (removed int64, err error) {
	j, err := c.RunJob(ctx, SnapshotOptions{}.Job(job.PruneSnapshots, dir, ""))
	return j.GetCounts().GetRemoved(), err
}

func (c *Client) listSnapshots(ctx context.Context, op *pb.ListSnapshots) (*pb.Result, error) {
	result, err := c.view.Read(ctx, &pb.Operation{Kind: &pb.Operation_ListSnapshots{ListSnapshots: op}}, session.Unary)
	return result, dfs.Wrap(err, "list dataset snapshots", op.Path)
}

// Snapshot returns the record of a dataset snapshot, or NotFound.
func (c *Client) Snapshot(ctx context.Context, dir dfs.Path, name string) (*pb.DatasetSnapshot, error) {
	if err := dfs.CheckName(name); err != nil {
		return nil, err
	}

	result, err := c.listSnapshots(ctx, &pb.ListSnapshots{Path: string(dir), Name: name})
	if err != nil {
		return nil, err
	}
	if len(result.Snapshots) != 1 {
		return nil, dfs.Errorf(dfs.Corrupted, "find dataset snapshot", string(dir), "the master's reply has no record")
	}
	return result.Snapshots[0], nil
}

// Snapshots yields the dataset snapshots that the store has for dir. With recursive, it adds those
// of the directories below that the cluster has seen. An error ends the sequence.
func (c *Client) Snapshots(ctx context.Context, dir dfs.Path, recursive bool) iter.Seq2[*pb.DatasetSnapshot, error] {
	return c.snapshotPages(ctx, &pb.ListSnapshots{Path: string(dir), Recursive: recursive})
}

// KnownSnapshots is like Snapshots, but asks no store.
func (c *Client) KnownSnapshots(
	ctx context.Context, dir dfs.Path, recursive bool,
) iter.Seq2[*pb.DatasetSnapshot, error] {
	return c.snapshotPages(ctx, &pb.ListSnapshots{Path: string(dir), Recursive: recursive, OnlyKnown: true})
}

func (c *Client) snapshotPages(ctx context.Context, first *pb.ListSnapshots) iter.Seq2[*pb.DatasetSnapshot, error] {
	return paged(func(after string) ([]*pb.DatasetSnapshot, string, error) {
		op := protobuf.CloneOf(first)
		op.StartAfter = after
		result, err := c.listSnapshots(ctx, op)
		return result.GetSnapshots(), result.GetNextToken(), err
	})
}

// StoredSnapshots yields the snapshots in the repository in dir, which need not have one. An error
// ends the sequence. Only the superuser may call it.
func (c *Client) StoredSnapshots(ctx context.Context, dir dfs.Path) iter.Seq2[*pb.StoredSnapshot, error] {
	const op = "list stored dataset snapshots"
	return paged(func(after string) ([]*pb.StoredSnapshot, string, error) {
		request := &pb.ListStoredSnapshotsRequest{Identity: c.view.ReadCaller.Identity, Path: string(dir), After: after}
		page, err := session.CallJobs(ctx, c.view.Conn, op, c.view.Conn.Config.Timeout, func(
			ctx context.Context, jobs pb.JobsClient,
		) (*pb.ListStoredSnapshotsResponse, error) {
			return jobs.ListStoredSnapshots(ctx, request)
		})
		return page.GetSnapshots(), page.GetNext(), err
	})
}

// paged yields the items of pages, until fetch returns an error or no position of a next page.
func paged[T any](fetch func(position string) (items []*T, next string, err error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		for position, more := "", true; more; more = position != "" {
			items, next, err := fetch(position)
			if err != nil {
				yield(nil, err)
				return
			}

			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			position = next
		}
	}
}

// SetSnapshotAccess changes the owner, group or mode of a dataset snapshot.
func (c *Client) SetSnapshotAccess(ctx context.Context, op *pb.SetSnapshotAccess) error {
	_, err := c.view.Mutate(ctx, "change dataset snapshot", op.Path,
		&pb.Operation{Kind: &pb.Operation_SetSnapshotAccess{SetSnapshotAccess: op}}, session.Unary)
	return err
}

func (c *Client) openSnapshot(ctx context.Context, dir dfs.Path, name string) (*snapshot.Reader, error) {
	record, err := c.Snapshot(ctx, dir, name)
	if err != nil {
		return nil, err
	}
	return c.snapshots.Open(ctx, c.view, snapshot.Root(record))
}

// SnapshotChange is a path at which two dataset snapshots differ.
type SnapshotChange struct {
	Change    string `json:"change"` // added, removed, modified or attributes
	Path      string `json:"path"`   // below the snapshots' roots
	Directory bool   `json:"directory"`
}

// DiffSnapshots yields the differences between two snapshots of dir. An error ends the sequence.
func (c *Client) DiffSnapshots(
	ctx context.Context, dir dfs.Path, before, after string,
) iter.Seq2[SnapshotChange, error] {
	return func(yield func(SnapshotChange, error) bool) {
		var trees [2]manifest.Tree
		for i, name := range []string{before, after} {
			reader, err := c.openSnapshot(ctx, dir, name)
			if err != nil {
				yield(SnapshotChange{}, err)
				return
			}
			trees[i] = reader.Tree
		}

		for change, err := range manifest.Diff(ctx, trees[0], trees[1]) {
			if !yield(describeChange(change), err) {
				return
			}
		}
	}
}

func describeChange(c manifest.Change) SnapshotChange {
	e := cmp.Or(c.After, c.Before)
	what := "modified"
	switch {
	case e == nil:
		return SnapshotChange{}
	case c.Before == nil:
		what = "added"
	case c.After == nil:
		what = "removed"
	case manifest.SameContent(c.Before.ManifestEntry, c.After.ManifestEntry):
		what = "attributes"
	}
	return SnapshotChange{Change: what, Path: e.Path, Directory: e.Type == pb.FileType_FILE_TYPE_DIRECTORY}
}

// VerifySnapshot has workers compare a dataset snapshot with the under stores, and yields the
// result for one part after another. An error ends the sequence.
func (c *Client) VerifySnapshot(
	ctx context.Context, dir dfs.Path, name string,
) iter.Seq2[*pb.VerifySnapshotResponse, error] {
	var id uint64
	return paged(func(from string) ([]*pb.VerifySnapshotResponse, string, error) {
		reader, err := c.openSnapshot(ctx, dir, name) // The whole check may outlast a token.
		if err != nil {
			return nil, "", err
		}

		source := reader.Grant.Snapshot.Source
		if from != "" && source.Id != id {
			return nil, "", dfs.Errorf(dfs.Stale, "verify", name, "the dataset snapshot was replaced: verify it again")
		}
		id = source.Id

		part, err := c.data.VerifySnapshot(ctx,
			&pb.VerifySnapshotRequest{Source: source, Token: reader.Grant.Token, From: from})
		return []*pb.VerifySnapshotResponse{part}, part.GetNext(), err
	})
}

// SnapshotInfo is the JSON form of a dataset snapshot. A caller who may not read the snapshot gets
// no digest and no totals.
type SnapshotInfo struct {
	Path        dfs.Path  `json:"path,omitempty"`
	Directory   string    `json:"directory"`
	Name        string    `json:"name"`
	Digest      string    `json:"digest,omitempty"`
	Files       int64     `json:"files"`
	Directories int64     `json:"directories"`
	Bytes       int64     `json:"bytes"`
	Created     time.Time `json:"created"`
	Protection  string    `json:"protection"` // none, versions or copies
	Owner       string    `json:"owner,omitempty"`
	Group       string    `json:"group,omitempty"`
	Mode        string    `json:"mode,omitempty"` // octal
	Repository  string    `json:"repository,omitempty"`
	Imported    bool      `json:"imported,omitempty"`
	Removing    bool      `json:"removing,omitempty"`
	Pinned      []string  `json:"pinned,omitempty"`
	Damage      string    `json:"damage,omitempty"` // of a stored snapshot's descriptor

	// Only the result of a creation has these fields; see pb.SnapshotResult.
	ManifestBytes    int64    `json:"manifestBytes,omitempty"`
	NewManifestBytes int64    `json:"newManifestBytes,omitempty"`
	CopiedBytes      int64    `json:"copiedBytes,omitempty"`
	Skipped          int64    `json:"skipped,omitempty"`
	Warnings         []string `json:"warnings,omitempty"`
}

// DescribeSnapshot returns the JSON form of a record, or of the snapshot in a pb.StoredSnapshot.
func DescribeSnapshot(s *pb.DatasetSnapshot) *SnapshotInfo {
	root := s.Source.GetRoot()
	info := &SnapshotInfo{
		Directory: s.Directory, Name: s.Name, Files: root.GetFiles(), Directories: root.GetDirectories(),
		Bytes: root.GetBytes(), Created: time.Unix(0, s.Created).UTC(),
		Protection: repository.ProtectionText(s.Protection),
		Owner:      s.Owner, Group: s.Group, Repository: s.Repository, Imported: s.Source.GetImported(),
		Removing: s.Removing, Pinned: s.Pinned,
	}

	if root != nil {
		info.Digest = repository.DigestText(root.Digest)
	}
	if s.Repository != "" {
		info.Path = snapshot.Root(s)
		info.Mode = fmt.Sprintf("%04o", s.Mode)
	}
	return info
}

// DescribeSnapshotJob returns the dataset snapshot that a job has created or imported, or nil.
func DescribeSnapshotJob(j *pb.Job) *SnapshotInfo {
	result := j.GetSnapshot()
	if result.GetSnapshot() == nil {
		return nil
	}

	info := DescribeSnapshot(result.Snapshot)
	info.ManifestBytes, info.NewManifestBytes = result.ManifestBytes, result.NewManifestBytes
	info.CopiedBytes = result.CopiedBytes
	info.Skipped = result.Skipped
	info.Warnings = j.Problems
	return info
}
