package admin

import (
	"context"
	"iter"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Records is a set of small values that the masters keep in their journal for the gateways. Its
// operations are linearizable, and need the superuser.
type Records struct {
	view *session.View
	kind pb.RecordKind
}

// Records returns the set of records of one kind.
func (c *Client) Records(kind pb.RecordKind) Records { return Records{c.view, kind} }

// Put creates or replaces a record of up to 32 KiB. It returns NoSpace if the set has 100,000
// records.
func (r Records) Put(ctx context.Context, key string, value []byte) error {
	return r.change(ctx, &pb.PutRecord{Kind: r.kind, Record: &pb.Record{Key: []byte(key), Value: value}})
}

// Remove removes a record, or returns NotFound.
func (r Records) Remove(ctx context.Context, key string) error {
	return r.change(ctx, &pb.PutRecord{Kind: r.kind, Record: &pb.Record{Key: []byte(key)}, Remove: true})
}

func (r Records) change(ctx context.Context, op *pb.PutRecord) error {
	_, err := r.view.Mutate(ctx, "change a gateway record", "",
		&pb.Operation{Kind: &pb.Operation_PutRecord{PutRecord: op}}, session.Batched)
	return err
}

// Get returns the value of a record, or NotFound.
func (r Records) Get(ctx context.Context, key string) ([]byte, error) {
	for record, err := range r.List(ctx, key, "") {
		if err != nil || string(record.Key) == key {
			return record.GetValue(), err
		}
		break
	}
	return nil, dfs.Errorf(dfs.NotFound, "read a gateway record", "", "it does not exist")
}

// List yields the records whose keys have the prefix and are not less than from, in ascending
// order. An error ends the sequence.
func (r Records) List(ctx context.Context, prefix, from string) iter.Seq2[*pb.Record, error] {
	return listRecords(ctx, r.view, from, func(from []byte) *pb.Operation {
		list := &pb.ListRecords{Kind: r.kind, Prefix: []byte(prefix), From: from}
		return &pb.Operation{Kind: &pb.Operation_ListRecords{ListRecords: list}}
	})
}

// listRecords yields the records of all pages. page returns the request for the one at a key.
func listRecords(
	ctx context.Context, view *session.View, from string, page func(from []byte) *pb.Operation,
) iter.Seq2[*pb.Record, error] {
	return func(yield func(*pb.Record, error) bool) {
		for from := from; ; {
			result, err := view.Read(ctx, page([]byte(from)), session.Unary)
			if err != nil {
				yield(nil, dfs.Wrap(err, "read gateway records", ""))
				return
			}

			for _, record := range result.Records {
				from = string(record.Key) + "\x00"
				if !yield(record, nil) {
					return
				}
			}

			if !result.MoreRecords {
				return
			}
		}
	}
}
