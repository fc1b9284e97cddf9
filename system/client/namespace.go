package client

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Stat tells about one path, as the master knows it now. NotFound: there is nothing. Options: WithSyncInterval, WithLocations,
// WithAccess.
func (c *Client) Stat(ctx context.Context, path dfs.Path, opts ...Option) (*dfs.FileStatus, error) {
	if len(opts) == 0 && c.core.cfg.KeepStatuses && c.reads.Consistency == pb.Consistency_LINEARIZABLE {
		return c.core.statuses.stat(ctx, c, path)
	}
	o := c.options(opts)
	get := &pb.GetStatus{Path: string(path), Locations: o.locations, Access: o.access}
	get.SyncInterval, get.SyncOverride = o.syncFields()
	result, err := c.read(ctx, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}}, shared)
	if err != nil {
		return nil, dfs.Wrap(err, "stat", string(path))
	}
	return statusOf(result, "stat", path)
}

// StatInode returns the status, with the current path, of a directory or of a file that was renamed
// recently. Most other files can be found only by their paths, so NotFound does not prove that the
// inode is gone.
func (c *Client) StatInode(ctx context.Context, id dfs.InodeID) (*dfs.FileStatus, error) {
	get := &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Inode: uint64(id)}}}
	result, _, err := c.core.execute(ctx, c.reads, get, shared) // only the leader knows of recent renames
	if err != nil {
		return nil, dfs.Wrap(err, "stat inode", "")
	}
	return statusOf(result, "stat inode", "")
}

// statusOf is the status that a result must hold.
func statusOf(result *pb.Result, op string, path dfs.Path) (*dfs.FileStatus, error) {
	if result.Status == nil {
		return nil, dfs.Errorf(dfs.Unknown, op, string(path), "the master answered without a status: see its log")
	}
	return rpc.StatusFromProto(result.Status), nil
}

// Exists tells whether there is something at path. A file in the place of a directory on the way is no error: then there is
// nothing.
func (c *Client) Exists(ctx context.Context, path dfs.Path) (bool, error) {
	_, err := c.Stat(ctx, path)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return false, nil
	}
	return err == nil, err
}

// List yields the entries of a directory in the order of their names, fetching pages as they are asked for; of a file,
// the file itself. It ends at the first error. Entries that come and go meanwhile may or may not be seen. Options:
// WithSyncInterval, WithLocations, WithAccess, WithStartAfter.
//
// Each loop over the result begins anew, with a question to the master. The error comes last, with a nil entry; entries
// before it are good. A caller that leaves the loop early leaves nothing open.
func (c *Client) List(ctx context.Context, dir dfs.Path, opts ...Option) iter.Seq2[*dfs.FileStatus, error] {
	o := c.options(opts)
	return func(yield func(*dfs.FileStatus, error) bool) {
		for token := o.startAfter; ; {
			page, next, err := c.listPage(ctx, dir, token, &o)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, entry := range page {
				if !yield(entry, nil) {
					return
				}
			}
			if next == "" {
				return
			}
			token = next
		}
	}
}

// listPage fetches one page. token is the last name of the page before, so that entries that come and go do not shift the
// rest, and any master can go on.
func (c *Client) listPage(ctx context.Context, dir dfs.Path, token string, o *options) ([]*dfs.FileStatus, string, error) {
	list := &pb.ListStatus{Path: string(dir), StartAfter: token, Limit: DefaultListPageEntries, Locations: o.locations, Access: o.access}
	list.SyncInterval, list.SyncOverride = o.syncFields()
	result, err := c.read(ctx, &pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}}, alone)
	if err != nil {
		return nil, "", dfs.Wrap(err, "list", string(dir))
	}
	if result.Unmappable != nil && o.unmappable != nil {
		o.unmappable(rpc.UnmappableFromProto(dir, result.Unmappable))
	}
	entries := make([]*dfs.FileStatus, len(result.Entries))
	for i, e := range result.Entries {
		entries[i] = rpc.StatusFromProto(e)
		entries[i].Located = o.locations
		if path := listedPath(dir, e); path != entries[i].Path {
			entries[i].Path, entries[i].Name = path, e.Path
		}
	}
	return entries, result.NextToken, nil
}

// listedPath is where an entry of dir lies. A master may spare the parent's path.
func listedPath(dir dfs.Path, e *pb.FileStatus) dfs.Path {
	if strings.HasPrefix(e.Path, "/") {
		return dfs.Path(e.Path)
	}
	return dir.Join(e.Path)
}

// Symlink creates a symbolic link at path that points to target. Its status has length 0 and reports
// the target. The link is also created in the under store if that can hold links and the write type
// is not MUST_CACHE; otherwise it exists only in the namespace. Options: WithParents, WithWriteType.
func (c *Client) Symlink(ctx context.Context, target string, path dfs.Path, opts ...Option) error {
	if target == "" {
		return dfs.Errorf(dfs.InvalidArgument, "symlink", string(path), "the target is empty")
	}
	_, err := c.CreateEmpty(ctx, path, append(slices.Clip(opts), WithMode(0o777), func(o *options) { o.symlink = target })...)
	return err
}

// Special makes a pipe, socket or device, described as dfs.FileStatus.Special has it. Like links they are for mounts. Options: WithMode.
func (c *Client) Special(ctx context.Context, path dfs.Path, what string, opts ...Option) error {
	if what == "" {
		return dfs.Errorf(dfs.InvalidArgument, "make a special file", string(path), "say which: fifo, socket, char MAJOR:MINOR or block MAJOR:MINOR")
	}
	opts = append([]Option{WithWriteType(dfs.WriteMustCache)}, opts...)
	_, err := c.CreateEmpty(ctx, path, append(opts, func(o *options) { o.special = what })...)
	return err
}

// CreateEmpty makes a file without content, in one step and without a worker. The under store gets it a moment later, whatever the write
// type, and not at all with MUST_CACHE. AlreadyExists when there is one. Options are those of Create, but WithOverwrite.
func (c *Client) CreateEmpty(ctx context.Context, path dfs.Path, opts ...Option) (*dfs.FileStatus, error) {
	o := c.options(append([]Option{WithMode(0o644)}, opts...))
	result, err := c.mutate(ctx, "create", string(path), o.create(path, true), shared)
	if err != nil {
		return nil, err
	}
	return statusOf(result, "create", path)
}

// Mkdir makes a directory. Options: WithMode, WithParents, WithWriteType (MUST_CACHE keeps it out of the under store).
func (c *Client) Mkdir(ctx context.Context, path dfs.Path, opts ...Option) error {
	o := c.options(append([]Option{WithMode(0o755)}, opts...))
	_, err := c.mutate(ctx, "mkdir", string(path), &pb.Operation{Kind: &pb.Operation_MakeDirectory{
		MakeDirectory: &pb.MakeDirectory{
			Path: string(path), Mode: o.mode, Recursive: o.recursive, MustCache: o.writeType == dfs.WriteMustCache,
		},
	}}, shared)
	return err
}

// Rename moves a file or a directory with everything below it, replacing a file (or an empty directory by a directory)
// at the target.
func (c *Client) Rename(ctx context.Context, source, target dfs.Path) error {
	return c.rename(ctx, &pb.Rename{Source: string(source), Target: string(target)})
}

// Replace is Rename over a file that must still be there, in the version that the caller has seen: else it answers Stale, and nothing has
// happened.
func (c *Client) Replace(ctx context.Context, source, target dfs.Path, seen dfs.FileVersion) error {
	return c.rename(ctx, &pb.Rename{Source: string(source), Target: string(target), Inode: uint64(seen.Inode), Version: seen.Version})
}

// RenameNoReplace is Rename that refuses a target that exists with AlreadyExists.
func (c *Client) RenameNoReplace(ctx context.Context, source, target dfs.Path) error {
	return c.rename(ctx, &pb.Rename{Source: string(source), Target: string(target), NoReplace: true})
}

// Move is Rename or RenameNoReplace that tells of a replaced file with several names: left is that file, with the path where it lies. It is nil for all that
// is gone.
func (c *Client) Move(ctx context.Context, source, target dfs.Path, noReplace bool) (left *dfs.FileStatus, err error) {
	result, err := c.moved(ctx, &pb.Rename{Source: string(source), Target: string(target), NoReplace: noReplace})
	if err != nil || len(result.Entries) == 0 {
		return nil, err
	}
	return rpc.StatusFromProto(result.Entries[0]), nil
}

func (c *Client) rename(ctx context.Context, op *pb.Rename) error {
	_, err := c.moved(ctx, op)
	return err
}

// moved serves all forms. A retry after a lost answer is told by its sequence, not by what it finds.
func (c *Client) moved(ctx context.Context, op *pb.Rename) (*pb.Result, error) {
	return c.mutate(ctx, "rename", op.Source, &pb.Operation{Kind: &pb.Operation_Rename{Rename: op}}, alone) // object stores copy to rename: it may take long
}

// Link gives the file at source one more name, target (a hard link): it is one file by each, until the last is removed. Source may be any of its
// names. CrossMount when the two lie in different mounts, PermissionDenied for a directory. The status is of the file, with the path where it lies.
//
// The under store has the file once, at its first name. When that one goes, it moves to the next.
func (c *Client) Link(ctx context.Context, source, target dfs.Path) (*dfs.FileStatus, error) {
	result, err := c.mutate(ctx, "link", string(source), &pb.Operation{Kind: &pb.Operation_LinkFile{
		LinkFile: &pb.LinkFile{Source: string(source), Target: string(target)},
	}}, shared)
	if err != nil {
		return nil, err
	}
	return statusOf(result, "link", target)
}

// Unlink is Remove that tells of a file with several names: left is the file, with the path where it lies. It is nil for all that is gone.
func (c *Client) Unlink(ctx context.Context, path dfs.Path, o RemoveOptions) (left *dfs.FileStatus, err error) {
	result, err := c.remove(ctx, path, o)
	if err != nil || result.Status == nil || result.Status.Path == string(path) {
		return nil, err
	}
	return rpc.StatusFromProto(result.Status), nil
}

// RemoveOptions says how much Remove may remove.
type RemoveOptions struct {
	Recursive     bool // a directory with everything below it
	CacheOnly     bool // leave the under store as it is
	DirectoryOnly bool // refuse a file, as rmdir does
	FileOnly      bool // refuse a directory, as unlink does
	// Force lets a recursive removal also delete what other programs have added to the under store
	// since its directories were listed. Without it, such an entry makes the removal fail with NotEmpty.
	Force bool
	// Only refuses with Stale what is not this content of this file any more; zero: whatever is there goes.
	Only dfs.FileVersion
}

// Remove removes a file, an empty directory, or a tree. NotEmpty: a directory has entries and Recursive is not set.
// With Recursive it may take long, since the under store is cleared too unless CacheOnly is set, and goes alone.
//
// The under store loses the data first, then the namespace the name: what fails in between is still seen, and can be removed
// again. With CacheOnly the next look at the under store brings the entry back. A removal that is refused takes nothing with
// it, also of a tree.
func (c *Client) Remove(ctx context.Context, path dfs.Path, o RemoveOptions) error {
	_, err := c.remove(ctx, path, o)
	return err
}

// remove serves all forms.
func (c *Client) remove(ctx context.Context, path dfs.Path, o RemoveOptions) (*pb.Result, error) {
	way := shared
	if o.Recursive {
		way = alone
	}
	return c.mutate(ctx, "remove", string(path), &pb.Operation{Kind: &pb.Operation_Remove{Remove: &pb.Remove{
		Path: string(path), Recursive: o.Recursive, CacheOnly: o.CacheOnly, Directory: o.DirectoryOnly, File: o.FileOnly,
		Force: o.Force, Inode: uint64(o.Only.Inode), Version: o.Only.Version,
	}}}, way)
}

// Attributes are the changes of SetAttr; nil leaves one as it is.
type Attributes struct {
	Recursive      bool
	Mode           *uint32
	Owner          *string
	Group          *string
	ModTime        *time.Time
	Pinned         *bool
	TTL            *time.Duration // 0: none
	TTLAction      *dfs.TTLAction
	ReplicationMin *int32
	ReplicationMax *int32
	// Only makes SetAttr return Stale if the path leads to another inode. Zero matches any.
	Only dfs.InodeID
}

// SetAttr changes the attributes that are given: of one file or directory all of them or none.
//
// A tree is changed from below, its root last, and not in one step for those who look. An error leaves a part changed; the
// same call goes through all of it again, which does no harm.
func (c *Client) SetAttr(ctx context.Context, path dfs.Path, a Attributes) error {
	set := &pb.SetAttribute{
		Path: string(path), Recursive: a.Recursive, Mode: a.Mode, Owner: a.Owner, Group: a.Group, Pinned: a.Pinned,
		ReplicationMin: a.ReplicationMin, ReplicationMax: a.ReplicationMax, IfInode: uint64(a.Only),
	}
	if a.ModTime != nil {
		set.ModTime = new(dfs.UnixNanos(*a.ModTime))
	}
	if a.TTL != nil {
		set.Ttl = new(int64(*a.TTL))
	}
	if a.TTLAction != nil {
		set.TtlAction = new(pb.TTLAction(*a.TTLAction))
	}
	way := shared
	if a.Recursive {
		way = alone
	}
	_, err := c.mutate(ctx, "set attributes of", string(path), &pb.Operation{Kind: &pb.Operation_SetAttribute{SetAttribute: set}}, way)
	return err
}

// Pin keeps a file's, or everything below a directory's, cached pages from eviction.
func (c *Client) Pin(ctx context.Context, path dfs.Path) error {
	return c.SetAttr(ctx, path, Attributes{Recursive: true, Pinned: new(true)})
}

// Unpin undoes Pin.
func (c *Client) Unpin(ctx context.Context, path dfs.Path) error {
	return c.SetAttr(ctx, path, Attributes{Recursive: true, Pinned: new(false)})
}

// SetTTL gives path a time to live (0: none) and says what happens at its end.
func (c *Client) SetTTL(ctx context.Context, path dfs.Path, ttl time.Duration, action dfs.TTLAction) error {
	return c.SetAttr(ctx, path, Attributes{TTL: &ttl, TTLAction: &action})
}
