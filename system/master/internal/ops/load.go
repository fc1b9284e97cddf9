package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxStepTime is how long an operation on a whole tree works before it returns a cursor.
const maxStepTime = 5 * time.Second

var buggifyShortStep = host.NewBuggify("an operation on a tree returns its cursor at once")

// stepEnd returns when an operation on a whole tree should return its cursor, which leaves time to
// finish before ctx ends.
func (c *call) stepEnd(ctx context.Context) time.Time {
	now := c.Host.Now()
	step := maxStepTime
	if buggifyShortStep.Taken(c.Host) {
		step = -1
	}
	if deadline, ok := ctx.Deadline(); ok {
		step = min(step, deadline.Sub(now)/3)
	}
	return now.Add(step)
}

// load does one step of syncing a tree with the under stores. After an error, what was loaded so
// far stays loaded.
func load(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Load) (*proto.Result, error) {
	progress, err := c.Stores.Syncer.Load(ctx, &r, p, op, c.stepEnd(ctx))
	if err == nil {
		err = c.ReadIndex.Wait(ctx) // A step that found no difference has not confirmed leadership.
	}
	if err != nil {
		return nil, err
	}

	res := &proto.Result{
		FilesListed: progress.Files, Cursor: []byte(progress.Cursor), SkippedCount: progress.SkippedCount,
	}
	if u := progress.Unmappable.Message(); u.Count > 0 {
		res.Unmappable = u
	}

	for _, err := range progress.Skipped {
		res.Skipped = append(res.Skipped, rpc.ErrorToProto(err))
	}
	return res, nil
}
