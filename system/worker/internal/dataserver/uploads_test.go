package dataserver

import (
	"context"
	"hash/crc32"
	"io"
	"testing"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// partStream is a call of UploadPart whose messages have all arrived.
type partStream struct {
	grpc.ClientStreamingServer[proto.WriteRequest, proto.UploadedPart]
	messages []*proto.WriteRequest
}

func (*partStream) Context() context.Context { return context.Background() }

func (s *partStream) Recv() (m *proto.WriteRequest, _ error) {
	if len(s.messages) == 0 {
		return nil, io.EOF
	}
	m, s.messages = s.messages[0], s.messages[1:]
	return m, nil
}

func TestMalformedPartHeaders(t *testing.T) {
	for _, first := range []*proto.WriteRequest{
		{},
		{Source: &proto.SourceRange{}},
		{Part: &proto.PartHeader{Number: 1, Length: -1}},
		{Part: &proto.PartHeader{Number: 1, Upload: &proto.StoreUpload{MountId: 1}}, Source: &proto.SourceRange{}},
	} {
		err := new(Server).UploadPart(&partStream{messages: []*proto.WriteRequest{first}})
		if !dfs.IsKind(rpc.FromStatus(err), dfs.InvalidArgument) {
			t.Errorf("%v: got %v, want InvalidArgument", first, err)
		}
	}
}

// FuzzPartReader checks that a store gets all bytes of a part only from a stream that is right.
func FuzzPartReader(f *testing.F) {
	f.Add([]byte("ab"), []byte("c"), 3, true, false)
	f.Add([]byte("ab"), []byte("c"), 2, true, false)
	f.Add([]byte("ab"), []byte("c"), 4, true, false)
	f.Add([]byte("ab"), []byte("c"), 3, false, false)
	f.Add([]byte("ab"), []byte("c"), 3, true, true)
	f.Fuzz(func(t *testing.T, first, second []byte, length int, ends, damaged bool) {
		if len(first) == 0 || len(second) == 0 {
			return
		}

		messages := []*proto.WriteRequest{{Data: first}, {Data: second, Last: ends}}
		for _, m := range messages {
			m.Crc32C = crc32.Checksum(m.Data, castagnoli)
		}
		if damaged {
			messages[1].Crc32C++
		}

		got, err := io.ReadAll(&partReader{stream: &partStream{messages: messages}, left: int64(length)})
		right := ends && !damaged && length == len(first)+len(second)
		if (err == nil) != right || (length > 0 && (len(got) >= length) != right) {
			t.Errorf("got %d of %d bytes, and %v", len(got), length, err)
		}
	})
}
