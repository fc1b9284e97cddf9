package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// quotaPage is the number of directories that one ListQuotas examines.
var quotaPage = host.NewLimit("ops.quotaPage", 256, 1)

// getUsage returns the totals of a tree, or of its next part. It needs permission to list the
// directory.
func getUsage(v *view, op *proto.GetUsage) (*proto.Result, error) {
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return nil, err
	}

	n, err := v.state.Status(v.reader, v.req, p)
	v.checkFreshness(p, n, err, freshness{bulk: true})
	usage, err := v.usage(p)
	if err == nil && usage.Directory {
		usage.Stale = v.isTreeStale(p)
		err = v.keepVisible(usage, n, op)
	}
	return &proto.Result{Usage: []*proto.Usage{usage}}, err
}

// isTreeStale reports whether a sync is due for the tree at p, or for a store mounted below p.
func (v *view) isTreeStale(p dfs.Path) bool {
	due := func(dir dfs.Path, mount *mounttable.Mount) bool {
		// A follower knows no sync times, and totals are like a listing, which dfs.SyncAuto always
		// syncs.
		if v.leader == nil || mount.SyncInterval == dfs.SyncAuto {
			return mount.Interval() >= 0
		}
		return v.leader.Stores.Syncer.TreeValidity(dir, mount).Due()
	}

	for _, mount := range v.state.Mounts().Below(p) {
		if due(mount.Path, mount) {
			return true
		}
	}

	mount, _ := v.state.Mounts().Resolve(p)
	return mount != nil && due(p, mount)
}

// listQuotas returns one page of the directories with a quota.
func listQuotas(v *view, op *proto.ListQuotas) (*proto.Result, error) {
	page := quotaPage.On(v.host)
	dirs, err := namespace.Quotas(v.reader, dfs.InodeID(op.From), page)
	res := &proto.Result{}
	if len(dirs) == page {
		res.NextQuotaInode = uint64(dirs[page-1].Inode.ID + 1)
	}

	for _, dir := range dirs {
		if !v.inScope(dir.Path) {
			continue
		}
		if usage, err := v.usage(dir.Path); err == nil {
			res.Usage = append(res.Usage, usage)
		} else if !dfs.IsKind(err, dfs.PermissionDenied) {
			return nil, err
		}
	}
	return res, err
}

// usage returns the usage of the entry at p, including what the caller may not list.
func (v *view) usage(p dfs.Path) (*proto.Usage, error) {
	n, err := v.state.Status(v.reader, v.req, p)
	if err == nil && n.IsDir() {
		err = namespace.CheckAccess(v.req, n, namespace.PermRead|namespace.PermSearch, "get usage of", p)
	}
	if err != nil {
		return nil, err
	}

	u, err := namespace.UsageOf(v.reader, n)
	if err != nil {
		return nil, err
	}

	out := usageToProto(&u)
	out.Path, out.Inode, out.Directory = string(p), uint64(n.ID), n.IsDir()

	if mount, _ := v.state.Mounts().Resolve(p); mount != nil && n.IsDir() && !n.Loaded {
		out.Unloaded++
	}

	out.Changed, err = namespace.LastChange(v.reader, u)
	return out, err
}

// setQuota changes the quota of a directory.
func setQuota(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetQuota,
) (*proto.Result, error) {
	return c.reply(ctx, op.Path)(c.Evaluator.SetQuota(ctx, r, p, op.Inodes, op.Bytes))
}

// ExceededQuotas describes up to limit directories that use more than their quota allows. That
// happens when a limit is lowered, or when another program adds files to the under store.
func (x *Executor) ExceededQuotas(limit int) (problems []string) {
	r := x.SystemRequest()
	for from := uint64(0); ; {
		var page *proto.Result
		err := x.State.View(func(reader inodestore.Reader) (err error) {
			page, err = listQuotas(x.newView(reader, &r), &proto.ListQuotas{From: from})
			return err
		})
		if err != nil {
			return append(problems, "cannot check the quotas: "+err.Error())
		}

		for _, u := range page.Usage {
			inodes := u.Files + u.Directories
			if len(problems) < limit &&
				((u.QuotaInodes > 0 && inodes > u.QuotaInodes) || (u.QuotaBytes > 0 && u.Bytes > u.QuotaBytes)) {
				problems = append(problems,
					u.Path+" is over its quota, so nothing can be added to it: see 'forebay fs "+
						"quota ls', and remove files or raise the limit")
			}
		}

		from = page.NextQuotaInode
		if from == 0 || len(problems) == limit {
			return problems
		}
	}
}

func usageToProto(u *namespace.Usage) *proto.Usage {
	return &proto.Usage{
		Files: u.Files, Directories: u.Directories, Bytes: u.Bytes, Unloaded: u.Unloaded,
		QuotaInodes: u.Quota.Inodes, QuotaBytes: u.Quota.Bytes,
		Oldest: u.Oldest, Newest: u.Newest, PolicySettings: u.PolicySettings,
	}
}
