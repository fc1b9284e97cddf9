package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// A program that opens a file for each write has it open only briefly, so checkOverwrite looks
// several times.
const (
	writerChecks     = 20
	writerCheckPause = 50 * time.Millisecond
)

// checkOverwrite tells a client before it writes that the commit would be refused.
func checkOverwrite(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, _ *proto.CheckOverwrite,
) (*proto.Result, error) {
	if err := c.mayBlock(); err != nil {
		return nil, err
	}

	if err := c.Evaluator.CheckCreate(r, p, &proto.CreateFile{Overwrite: true}); err != nil {
		return nil, err
	}

	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return &proto.Result{}, err
	}

	detector, ok := ufs.As[ufs.WriterDetector](at.Store)
	for checks := 1; ok && detector.HasWriter(ctx, at.Rel); checks++ {
		if checks == writerChecks {
			return nil, ufs.RefuseOverwrite(string(p))
		}
		if err := c.Host.Sleep(ctx, writerCheckPause); err != nil {
			return nil, err
		}
	}
	return &proto.Result{}, nil
}
