package dataserver_test

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestLocalTogether: one question for several files has an answer for each, in its order; what is not held, or makes no sense, has an empty one and spoils no other. Too many are refused,
// and an answer that would get too large ends early.
func TestLocalTogether(t *testing.T) {
	c := start(t, 100*mib)
	request := func(inode uint64, length int64) *proto.LocalRequest {
		ref := file(inode, length)
		if _, err := c.upload(&proto.WriteHeader{File: ref, WriteType: proto.WriteType(dfs.WriteMustCache)}, random(length), 1<<20, true, func(m *proto.WriteRequest) { m.Cache = true }); err != nil {
			t.Fatal(err)
		}
		return &proto.LocalRequest{File: ref}
	}
	first, last := request(1, 100_000), request(2, 200_000)
	first.More = []*proto.LocalRequest{{File: file(9, 5)}, {}, last}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	answer, err := c.client.Stub.Local(ctx, first)
	if err != nil || len(answer.More) != 3 || answer.Length != 100_000 || answer.More[0].Path != "" || answer.More[1].Path != "" || answer.More[2].Length != 200_000 || len(answer.More[2].Sums) != 4 {
		t.Errorf("%v, %v", answer, err)
	}
	large := request(3, 32*mib) // 512 sums
	for range 200 {
		large.More = append(large.More, &proto.LocalRequest{File: large.File})
	}
	if answer, err := c.client.Stub.Local(ctx, large); err != nil || len(answer.More) != 127 {
		t.Errorf("%d answers of 512 sums each, %v", len(answer.GetMore()), err)
	}
	for range 56 {
		large.More = append(large.More, first)
	}
	if _, err := c.client.Stub.Local(ctx, large); err == nil {
		t.Error("257 files in one question are told of")
	}
}
