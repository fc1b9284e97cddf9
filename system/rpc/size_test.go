package rpc

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// TestBatchBytes checks that operations that queue up together are split by size, in order.
func TestBatchBytes(t *testing.T) {
	m := &fakeMetadata{}
	withCoalescer(t, m, CoalescerConfig{}, func(_ host.Host, c *Coalescer) {
		who := &Caller{}
		var batches []*callBatch
		for _, kib := range []int{100, 100, 100, 1, 9000, 9000, 1, 1} {
			operation := stat(strings.Repeat("x", kib<<10))
			_ = c.slots.Acquire(context.Background(), 1) // The context never ends.
			b, _, err := c.join(context.Background(), who, operation, operation.SizeVT())
			if err != nil {
				t.Error(err)
				return
			}
			batches = append(batches, b)
		}

		for _, b := range batches {
			_ = b.done.Wait(context.Background())
			c.leave(b)
		}
	})

	if want := []int{2, 2, 1, 1, 2}; !slices.Equal(m.sizes, want) {
		t.Errorf("operations per batch = %v, want %v", m.sizes, want)
	}
}

// TestOversizedOperation checks that an operation that would end the stream is never sent.
func TestOversizedOperation(t *testing.T) {
	elements := &pb.NoteAccess{Files: slices.Repeat([]*pb.FileAccess{{}}, 100_000)}
	for name, operation := range map[string]*pb.Operation{
		"bytes":    stat(strings.Repeat("x", host.MaxMessageBytes)),
		"elements": {Kind: &pb.Operation_NoteAccess{NoteAccess: elements}},
	} {
		m := &fakeMetadata{}
		withCoalescer(t, m, CoalescerConfig{}, func(_ host.Host, c *Coalescer) {
			_, err := c.Do(context.Background(), &Caller{}, operation)
			if !dfs.IsKind(err, dfs.InvalidArgument) || m.opened > 0 {
				t.Errorf("too many %s: Do = %v, after opening %d streams", name, err, m.opened)
			}

			_, err = c.Call(context.Background(), &pb.OperationBatch{Operations: []*pb.Operation{operation}})
			if !dfs.IsKind(err, dfs.InvalidArgument) {
				t.Errorf("too many %s: Call = %v", name, err)
			}
		})
	}
}

func resultOfSize(bytes int) *pb.Result { return &pb.Result{NextToken: strings.Repeat("x", bytes)} }

func TestFittingPrefix(t *testing.T) {
	small := resultOfSize(1)
	half := resultOfSize(MaxListBytes / 2)
	huge := resultOfSize(2 * MaxListBytes)
	for name, c := range map[string]struct {
		list []*pb.Result
		want int
	}{
		"empty":      {nil, 0},
		"by count":   {[]*pb.Result{small, small, small, small}, 3},
		"by size":    {[]*pb.Result{half, small, half}, 2},
		"huge first": {[]*pb.Result{huge, small}, 1},
	} {
		if got := len(FittingPrefix(c.list, 3)); got != c.want {
			t.Errorf("%s: %d elements, want %d", name, got, c.want)
		}
	}
}

func TestTrimResults(t *testing.T) {
	results := slices.Repeat([]*pb.Result{resultOfSize(64 << 10)}, 4096)
	results[0] = resultOfSize(host.MaxMessageBytes)
	TrimResults(results)

	if size := (&pb.ResultBatch{Results: results}).SizeVT(); size > host.MaxMessageBytes {
		t.Errorf("the response has %d bytes", size)
	}
	if err := results[1].Error; err != nil {
		t.Errorf("a result that fits: %v", err)
	}

	for i, want := range map[int]dfs.Kind{0: dfs.InvalidArgument, 4095: dfs.DeadlineExceeded} {
		if err := ErrorFromProto(results[i].Error); !dfs.IsKind(err, want) {
			t.Errorf("result %d: %v, want %v", i, err, want)
		}
	}
}
