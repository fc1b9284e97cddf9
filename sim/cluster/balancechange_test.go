package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// newUnbalancedCluster returns a cluster in which all of /d/f is on the first worker and three more
// workers have just joined.
func unbalanced(t *testing.T) *bed {
	b := newBed(t, 8, Config{Masters: 1, Workers: 4, Jobs: true})
	for _, w := range b.c.Workers[1:] {
		w.Crash()
	}
	b.pass(40 * time.Second)
	b.step("write", func(ctx context.Context) error {
		return b.k.WriteFile(ctx, "/d/f", large(), inBlocks, client.WithParents())
	})
	b.pass(10 * time.Second)
	b.restart(-1, 1, 2, 3)
	b.pass(10 * time.Second)
	return b
}

// blocksOnWorkers counts the blocks in the workers' stores, independently of the master's block
// map.
func (b *bed) blocksOnWorkers() (n int) {
	for i := range b.c.Workers {
		n += b.c.Worker(i).Store().Blocks()
	}
	return n
}

// startBalance submits a balance job and returns while both the new and the old replicas exist.
func (b *bed) halfBalanced() (id uint64) {
	b.t.Helper()
	before := b.blocksOnWorkers()
	id = b.submit(b.k, &proto.JobSpec{Kind: job.Balance, Paths: []string{"/d"}})
	if b.pass(time.Second); b.blocksOnWorkers() <= before {
		b.t.Fatal("no block has two replicas")
	}
	return id
}

func (b *bed) wantContent(p dfs.Path, want []byte) {
	b.t.Helper()
	b.step("read", func(ctx context.Context) error {
		got, err := b.k.ReadFile(ctx, p)
		if err == nil && !bytes.Equal(got, want) {
			return fmt.Errorf("%s has %d bytes that differ from the %d written", p, len(got), len(want))
		}
		return err
	})
}

// TestBalanceConcurrentChange checks that a balance job succeeds, and neither leaks nor loses a
// block, when the file changes after the new replicas are created and before the old ones are
// dropped.
func TestBalanceOfAFileThatChanges(t *testing.T) {
	type change = func(context.Context, *client.Client) error
	overwrite := func(as dfs.WriteType) change {
		return func(ctx context.Context, c *client.Client) error {
			return c.WriteFile(ctx, "/d/f", data(1), client.WithOverwrite(), client.WithWriteType(as))
		}
	}
	for what, test := range map[string]struct {
		change  change
		blocks  int // over all versions; -1 if an overwritten version may remain cached
		content []byte
	}{
		"overwritten":              {overwrite(dfs.WriteCacheThrough), -1, data(1)},
		"overwritten in the cache": {overwrite(dfs.WriteMustCache), -1, data(1)},
		"removed": {change: func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/d/f", client.RemoveOptions{})
		}},
		"replaced by a directory": {change: func(ctx context.Context, c *client.Client) error {
			return errors.Join(c.Remove(ctx, "/d/f", client.RemoveOptions{}), c.Mkdir(ctx, "/d/f"))
		}},
		"freed": {content: large(), change: func(ctx context.Context, c *client.Client) error {
			_, err := c.Free(ctx, "/d/f", false, false)
			return err
		}},
		"replication increased": {blocks: 18, content: large(), change: func(ctx context.Context, c *client.Client) error {
			return c.SetAttr(ctx, "/d/f", client.Attributes{ReplicationMin: new(int32(3))})
		}},
	} {
		t.Run(what, func(t *testing.T) {
			b := unbalanced(t)
			id := b.halfBalanced()
			b.step("change", func(ctx context.Context) error { return test.change(ctx, b.k) })
			if j := b.ended(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != 1 {
				t.Fatalf("job = %v, want it done", j)
			}
			if b.pass(time.Minute); test.blocks < 0 {
				b.wantCopies("the new content", "/d/f", 1)
			} else if b.blocksOnWorkers() != test.blocks {
				t.Errorf("workers have %d blocks, want %d", b.blocksOnWorkers(), test.blocks)
			}
			if test.content != nil {
				b.wantContent("/d/f", test.content)
			}
		})
	}
}

// TestBalanceSourceWorkerDies checks that the job finishes even if a worker dies permanently before
// dropping its replicas.
func TestBalanceWithoutTheOldHolder(t *testing.T) {
	b := unbalanced(t)
	id := b.halfBalanced()
	b.c.Workers[0].Crash()
	if j := b.ended(id); j.State != proto.JobState_JOB_DONE || j.Counts.Done != 1 {
		t.Fatalf("job = %v, want it done", j)
	}
	b.wantContent("/d/f", large())
}

// TestBalanceStaleStatus checks that Balance fails with Stale, and fetches nothing, if the caller's
// status is shorter than the current file.
func TestBalanceByAFormerStatus(t *testing.T) {
	b := unbalanced(t)
	b.step("balance", func(ctx context.Context) error {
		s, err := b.k.Stat(ctx, "/d/f")
		if err != nil {
			return err
		}
		s.Length = 0
		if n, settled, err := b.k.Balance(ctx, s, 0, nil); n != 0 || settled || !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("%d bytes, settled %v, %v", n, settled, err)
		}
		return nil
	})
}

// TestExcessReplicasAfterWorkerReturns checks that replicas created while a worker was unreachable
// are dropped when it returns, even though no client accesses the file.
func TestSurplusOfAWorkerThatComesBack(t *testing.T) {
	b := newBed(t, 6, Config{Masters: 1, Workers: 3, Jobs: true})
	b.step("write", func(ctx context.Context) error {
		return b.k.WriteFile(ctx, "/f", large(), inBlocks, client.WithReplication(2, 2))
	})
	b.pass(30 * time.Second)
	b.c.Workers[0].Pause()
	if b.pass(90 * time.Second); b.blocksOnWorkers() <= 12 {
		t.Fatal("no blocks were re-replicated")
	}
	b.c.Workers[0].Resume()
	if b.pass(time.Minute); b.blocksOnWorkers() != 12 {
		t.Errorf("workers have %d blocks, want two replicas of each of six", b.blocksOnWorkers())
	}
	b.wantCopies("in the end", "/f", 2)
}
