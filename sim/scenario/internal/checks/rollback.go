package checks

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

var probeRolledBack = host.NewProbe("files are read after the masters were rolled back")

// The files of CheckRollback are in rollbackDir, and all have the same length.
const (
	rollbackDir       = "rollback"
	rollbackFileBytes = 5000
)

// CheckRollback gives the masters an older copy of their state twice, and keeps the workers from
// noticing. The first history fills the caches, and the second has other content at the same paths.
// No read may return the bytes of another history.
//
// It discards acknowledged changes, so it must follow all other checks.
func (c *Checker) CheckRollback(ctx context.Context) error {
	if err := c.readHistory(ctx, 0, "changed"); err != nil || c.Cluster.Leader() < 0 {
		return err
	}

	older := c.Cluster.Backup()
	for history := uint64(1); history <= 2; history++ {
		c.Cluster.RollBack(older)
		c.Cluster.HideRollback()
		if err := c.readHistory(ctx, history, "changed", "new-1", "new-2", "new-3"); err != nil {
			return err
		}
	}
	return nil
}

// readHistory writes files in the under store as another program, and reads them with a new client.
func (c *Checker) readHistory(ctx context.Context, history uint64, names ...string) error {
	var files []oracle.Content
	for _, name := range names {
		f := oracle.Content{Name: dfs.Root.Join(rollbackDir).Join(name), Write: history, Size: rollbackFileBytes}
		if err := c.Cluster.Store.Put(rollbackDir+"/"+name, f.ID(), f.Size); err != nil {
			return err
		}
		files = append(files, f)
	}

	reader := &Final{User: user.New(c.State, -1, c.World.NewNode(fmt.Sprint("history", history), world.NodeConfig{}))}
	done := false
	reader.Node.Go("reader", func() {
		defer func() { done = true }()
		if !reader.Connect() {
			return
		}

		for _, f := range files {
			reader.requestWithin(time.Minute, func(ctx context.Context) error { return reader.readCurrent(ctx, f) })
		}
	})

	for !done {
		if err := c.Step(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// readCurrent syncs the file f, and checks its content.
func (j *Final) readCurrent(ctx context.Context, f oracle.Content) error {
	if _, err := j.Client.Stat(ctx, string(f.Name), client.WithSyncInterval(0)); err != nil {
		return err
	}

	got, err := j.Client.ReadFile(ctx, string(f.Name))
	if err != nil {
		return err
	}

	oracle.Contents{Log: j.Run.Violations}.CheckRead(j.ID, f.Name, f, got, 0, f.Size)
	if f.Write > 0 {
		probeRolledBack.Reached(j.Node)
	}
	return nil
}
