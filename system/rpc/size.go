package rpc

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file keeps messages within host.MaxMessageBytes. A larger one ends its stream, with all that
// is in flight there, and a retry would build the same message again.

const (
	// MaxListBytes is the encoded size at which a list ends, if its remainder can follow in another
	// message. There is room to exceed it by one element.
	MaxListBytes = host.MaxMessageBytes / 4

	// maxBatchBytes limits the operations that share a batch. A larger operation is sent alone.
	maxBatchBytes = 256 << 10

	// maxRequestBytes leaves room for the fields that are set when a batch is sent.
	maxRequestBytes = host.MaxMessageBytes - (4 << 10)

	// maxResultsBytes leaves room for an error in place of every further result.
	maxResultsBytes = host.MaxMessageBytes - (1 << 20)
)

// FittingPrefix returns the longest prefix of list that has at most maxCount elements and
// MaxListBytes. The first element fits whatever its size, so that the sender makes progress.
func FittingPrefix[M interface{ SizeVT() int }](list []M, maxCount int) []M {
	var count, bytes int
	for ; count < min(len(list), maxCount); count++ {
		bytes += list[count].SizeVT()
		if bytes > MaxListBytes && count > 0 {
			break
		}
	}
	return list[:count:count]
}

// checkRequestSize returns InvalidArgument if no master would accept batch because of its size.
func checkRequestSize(batch *pb.OperationBatch) error {
	size := batch.SizeVT()
	if size <= uncheckedBytes {
		return nil
	}
	if err := dfs.CheckSize("the request", size, maxRequestBytes); err != nil {
		return err
	}

	wire, err := batch.MarshalVT()
	if err == nil {
		err = checkDecodedSize(wire, batch)
	}
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "check request", "", "%v", err)
	}
	return nil
}

// TrimResults replaces the results that do not fit into one response with errors. Their operations
// have run, so the error is DeadlineExceeded: a client then treats the outcome as unknown, and
// resends the operation alone. A result that is too large by itself becomes InvalidArgument. A
// mutation's result is never that large.
func TrimResults(results []*pb.Result) {
	const op = "send result"
	remaining := maxResultsBytes
	for i, result := range results {
		size := result.SizeVT()
		if size <= remaining {
			remaining -= size
			continue
		}

		err := dfs.Errorf(dfs.DeadlineExceeded, op, "", "the batch's results are too large: resend the operation alone")
		if size > maxResultsBytes {
			err = dfs.Errorf(dfs.InvalidArgument, op, "", "it has %d bytes, the limit is %d: request less at a time",
				size, maxResultsBytes)
		}
		results[i] = &pb.Result{Error: ErrorToProto(err)}
	}
}
