package ops

import (
	"context"

	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// putRecord changes one record of the gateways.
func putRecord(ctx context.Context, c *call, r namespace.Request, op *proto.PutRecord) (*proto.Result, error) {
	proposal, err := c.Evaluator.PutRecord(ctx, r, op)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, proposal, countReply)
}

// listRecords returns one page of the gateways' records.
func listRecords(v *view, op *proto.ListRecords) (*proto.Result, error) {
	page, more, err := namespace.ListRecords(v.reader, v.req, op)
	res := &proto.Result{Records: page}
	if more {
		res.Count = 1
	}
	return res, err
}
