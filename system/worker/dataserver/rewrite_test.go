package dataserver_test

import (
	"bytes"
	"context"
	"io"
	"math"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/dataserver"
	"github.com/forebay/forebay/system/worker/workertest"
)

// nextVersion is the header of version 2 of a file of two pages.
func nextVersion() *proto.WriteHeader {
	h := &proto.WriteHeader{File: file(1, 2*mib), WriteType: proto.WriteType(dfs.WriteMustCache), FormerVersion: 1, FormerLength: 2 * mib}
	h.File.Version = 2
	return h
}

func leaveOut(m *proto.WriteRequest) { m.Data, m.Unchanged = nil, true }

// TestUnchangedPages: whatever is wrong with one, nothing of the version is kept; a right one outlives the version that it came from.
func TestUnchangedPages(t *testing.T) {
	c, content := start(t, 100*mib), random(2*mib)
	if _, err := c.upload(&proto.WriteHeader{File: file(1, 0), WriteType: proto.WriteType(dfs.WriteMustCache)}, content, mib, true, nil); err != nil {
		t.Fatal(err)
	}
	read := &proto.ReadRequest{File: nextVersion().File, Length: 2 * mib}
	for name, tt := range map[string]struct {
		version, sum   uint32
		length, offset int64
		data           []byte
		want           dfs.Kind
	}{
		"other bytes":       {sum: 1, want: dfs.Corrupted},
		"a version gone":    {version: 7, want: dfs.NotFound},
		"itself":            {version: 1, want: dfs.NotFound},
		"no former version": {length: -2 * mib, want: dfs.InvalidArgument},
		"a negative length": {length: -3 * mib, want: dfs.InvalidArgument},
		"a short page":      {length: -1, want: dfs.InvalidArgument},
		"within a page":     {offset: 1, want: dfs.InvalidArgument},
		"before the file":   {offset: -mib, want: dfs.InvalidArgument},
		"far behind it":     {offset: math.MaxInt64, want: dfs.InvalidArgument},
		"with data":         {data: []byte{1}, want: dfs.InvalidArgument},
	} {
		h := nextVersion()
		h.FormerVersion, h.FormerLength = h.FormerVersion+tt.version, h.FormerLength+tt.length
		_, err := c.upload(h, content, mib, true, func(m *proto.WriteRequest) {
			m.Unchanged, m.Data, m.Offset, m.Crc32C = true, tt.data, m.Offset+tt.offset, m.Crc32C+tt.sum
		})
		if got, _, _ := c.client.Download(read, true); !dfs.IsKind(err, tt.want) || len(got) > 0 {
			t.Errorf("%s: %v, want %v; %d bytes are kept", name, err, tt.want, len(got))
		}
	}
	if _, err := c.upload(nextVersion(), content, mib, true, leaveOut); err != nil {
		t.Fatal(err)
	}
	c.store.Free(1, 1)
	if got, _, err := c.client.Download(read, true); err != nil || !bytes.Equal(got, content) {
		t.Errorf("%d bytes: %v", len(got), err)
	}
}

// TestUnchangedAtSilentPeer: a worker that stops in the middle is given up, and the client is told to send the bytes.
func TestUnchangedAtSilentPeer(t *testing.T) {
	t.Parallel()
	h, content := host.NewReal(), random(2*mib)
	server := dataserver.New(h, dataserver.Config{Store: serve(t, 100*mib).store,
		ReadRemote: func(ctx context.Context, _ *proto.FileRef, offset, _ int64) (io.ReadCloser, error) {
			if offset != 0 {
				t.Error("pages that follow each other take a read each")
			}
			silent, end := io.Pipe()
			context.AfterFunc(ctx, func() { end.CloseWithError(ctx.Err()) })
			return io.NopCloser(io.MultiReader(bytes.NewReader(content[:mib]), silent)), nil
		}})
	client := workertest.Serve(t, h, func(s host.Server) { proto.RegisterDataServer(s, server) })
	if _, err := client.Upload(nextVersion(), 0, content, mib, true, leaveOut); !dfs.IsKind(err, dfs.NotFound) {
		t.Error(err)
	}
}
