// Package metadata measures the master's components in this process, without a client or a
// network: durable creates beside the journal alone. Every result
// is verified.
package metadata

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/workloads"
)

// The load consists of callers that each send one batch of creates at a time.
const (
	callers   = 64
	batchSize = 64
)

// execute sends a batch to a master, either in process or through gRPC.
type execute func(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error)

// all executes a batch as root with a one-minute timeout. It fails unless every operation has a
// successful result.
func (f execute) all(ctx context.Context, b *proto.OperationBatch) ([]*proto.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	b.TimeoutNs = int64(time.Minute)
	b.Identity = &proto.Identity{User: "root"}
	res, err := f(ctx, b)
	if err != nil {
		return nil, rpc.FromStatus(err)
	}
	if res.Error != nil {
		return nil, rpc.ErrorFromProto(res.Error)
	}
	if len(res.Results) != len(b.Operations) {
		return nil, fmt.Errorf("%d results for %d operations", len(res.Results), len(b.Operations))
	}

	for _, r := range res.Results {
		if r.Error != nil {
			return nil, rpc.ErrorFromProto(r.Error)
		}
	}
	return res.Results, nil
}

// createAll creates n files with concurrent callers, each in its own directory.
func createAll(ctx context.Context, f execute, run, n int) (int64, error) {
	var done atomic.Int64
	err := workloads.Parallel(ctx, host.NewReal(), callers, callers, func(ctx context.Context, c int) error {
		return createSome(ctx, f, fmt.Sprintf("/run%d-%d", run, c), uint64(run)<<32|uint64(c)+1, n/callers, 0, &done)
	})
	return done.Load(), err
}

// createSome creates n files in dir in a new session, one batch at a time, pausing after each. Like
// a real client it acknowledges results, which keeps the master's session table small.
func createSome(
	ctx context.Context, f execute, dir string, nonce uint64, n int, pause time.Duration, done *atomic.Int64,
) error {
	res, err := f.all(ctx, &proto.OperationBatch{Operations: []*proto.Operation{
		{Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: nonce, Client: "bench"}}},
		{Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{Path: dir, Mode: 0o755}}}}})
	if err != nil {
		return err
	}

	session, sequence := res[0].Session, uint64(0)
	for i := 0; i < n; i += batchSize {
		b := &proto.OperationBatch{Session: session, AckedBelow: sequence + 1}
		for j := i; j < min(i+batchSize, n); j++ {
			sequence++
			b.Operations = append(b.Operations,
				&proto.Operation{Sequence: sequence, Kind: &proto.Operation_CreateFile{CreateFile: &proto.CreateFile{
					Path: fmt.Sprintf("%s/sample-%08d.jpg", dir, j), Mode: 0o644,
					WriteType: proto.WriteType(dfs.WriteMustCache)}}})
		}

		res, err := f.all(ctx, b)
		if err != nil {
			return err
		}

		for _, r := range res {
			if r.Status.GetId() == 0 {
				return fmt.Errorf("a create returned no inode: %v", r)
			}
		}

		done.Add(int64(len(res)))
		if pause > 0 && ctx.Err() == nil {
			time.Sleep(pause)
		}
	}
	return nil
}

// Fill creates n files as fast as possible. run determines the directory names and session nonces,
// so each call on the same cluster must pass a different value.
func Fill(ctx context.Context, send ExecuteFunc, run, n int) (int64, error) {
	return createAll(ctx, execute(send), run, n)
}

// ExecuteFunc sends a batch to the leader.
type ExecuteFunc func(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error)

// Trickle creates batches of files in a new directory, pausing after each, until ctx is done.
func Trickle(ctx context.Context, send ExecuteFunc, dir string, nonce uint64, pause time.Duration) (int64, error) {
	var done atomic.Int64
	err := createSome(ctx, execute(send), dir, nonce, math.MaxInt, pause, &done)
	if ctx.Err() != nil {
		err = nil
	}
	return done.Load(), err
}

// sink is a state machine that only tracks the applied index, which the journal needs to trim its
// log.
type sink struct{ applied atomic.Uint64 }

// Apply implements journal.StateMachine.
func (s *sink) Apply(entries []journal.Entry) []error {
	s.applied.Store(entries[len(entries)-1].Index)
	return make([]error, len(entries))
}

// AppliedIndex implements journal.StateMachine.
func (s *sink) AppliedIndex() uint64 { return s.applied.Load() }

// FlushedIndex implements journal.StateMachine. There is no state to flush.
func (s *sink) FlushedIndex() uint64 { return s.applied.Load() }

// Checkpoint implements journal.StateMachine.
func (s *sink) Checkpoint(string) (uint64, error) { return s.applied.Load(), nil }

// Restore implements journal.StateMachine.
func (s *sink) Restore(string) error { return nil }
