package dataserver_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// TestOpenLocal checks that a cached file has an extent, and a missing or invalid one has none.
func TestOpenLocal(t *testing.T) { testenv.Virtual(t, testOpenLocal) }

func testOpenLocal(t *testing.T) {
	c := start(t, 100*mib)
	cached := file(1, 200_000)
	header := &proto.WriteHeader{File: cached, WriteType: proto.WriteType(dfs.WriteMustCache)}
	cache := func(m *proto.WriteRequest) { m.Cache = true }
	if _, err := c.upload(header, random(cached.Length), 1<<20, true, cache); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()

	got, err := c.client.Stub.OpenLocal(ctx, &proto.OpenLocalRequest{File: cached})
	if err != nil || got.Length != cached.Length || len(got.Checksums) != 4 {
		t.Errorf("a cached file: %v, %v", got, err)
	}

	for _, ref := range []*proto.FileRef{file(9, 5), nil} {
		if got, err := c.client.Stub.OpenLocal(ctx, &proto.OpenLocalRequest{File: ref}); err != nil || got.Path != "" {
			t.Errorf("file %v: %v, %v; want an empty extent", ref, got, err)
		}
	}
}

// TestMessagesAreFlat checks that no message of the Data service can contain itself. Decoding a
// deeply nested message would overflow the worker's stack.
func TestMessagesAreFlat(t *testing.T) {
	var visit func(m protoreflect.MessageDescriptor, parents []protoreflect.FullName)
	visit = func(m protoreflect.MessageDescriptor, parents []protoreflect.FullName) {
		if slices.Contains(parents, m.FullName()) {
			t.Fatalf("%s contains itself through %v", m.FullName(), parents)
		}
		for i := range m.Fields().Len() {
			if child := m.Fields().Get(i).Message(); child != nil {
				visit(child, append(parents, m.FullName()))
			}
		}
	}

	for i, all := 0, proto.File_forebay_v1_data_proto.Messages(); i < all.Len(); i++ {
		visit(all.Get(i), nil)
	}
}

// TestInvalidLocalReports checks that a report cannot lower a counter or name bytes beyond a file.
func TestInvalidLocalReports(t *testing.T) { testenv.Virtual(t, testInvalidLocalReports) }

func testInvalidLocalReports(t *testing.T) {
	c := start(t, 100*mib)
	report := func(total, ofFile int64, ranges ...*proto.Range) error {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := c.client.Stub.ReportLocalReads(ctx, &proto.ReportLocalReadsRequest{
			Bytes: total, Files: []*proto.LocalFileReads{{File: file(1, 100), Bytes: ofFile, Ranges: ranges}},
		})
		return rpc.FromStatus(err)
	}

	ten := &proto.Range{Offset: 90, Length: 10}
	if err := report(30, 20, ten); err != nil {
		t.Errorf("a valid report: %v", err)
	}

	for name, err := range map[string]error{
		"a negative total":     report(-10, -10, ten),
		"a huge total":         report(1<<62, 10, ten),
		"a total below a part": report(5, 10, ten),
		"no range":             report(10, 10),
		"a negative offset":    report(10, 10, &proto.Range{Offset: -1, Length: 10}),
		"a range past the end": report(10, 10, &proto.Range{Offset: 91, Length: 10}),
		"too many ranges":      report(mib, mib, slices.Repeat([]*proto.Range{ten}, 1025)...),
	} {
		if !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: got %v, want InvalidArgument", name, err)
		}
	}
}

// TestReadFilesCachedOnly checks that a large batch returns its cached files in order, and does not
// contact the under store for the others.
func TestReadFilesCachedOnly(t *testing.T) { testenv.Virtual(t, testReadFilesCachedOnly) }

func testReadFilesCachedOnly(t *testing.T) {
	c := serve(t, 100*mib)
	q := &proto.ReadFilesRequest{CachedOnly: true}
	for i := range 64 {
		f := file(uint64(i+1), int64(1000+i))
		f.Persisted = true
		q.Files = append(q.Files, f)
		if ref, _ := fetch.Ref(f); i%2 == 0 && !c.store.Fill(t.Context(), ref, 0, random(f.Length)) {
			t.Fatalf("cannot cache file %d", i)
		}
	}

	response, err := c.server.ReadFiles(t.Context(), q)
	if err != nil || c.mounted.Load() != 0 {
		t.Fatalf("%d uses of the under store, error %v", c.mounted.Load(), err)
	}
	for i, got := range response.Files {
		missed := dfs.IsKind(rpc.ErrorFromProto(got.Error), dfs.NotFound)
		if missed != (i%2 == 1) || (!missed && !slices.Equal(got.Data, random(q.Files[i].Length))) {
			t.Errorf("file %d: %d bytes, error %v", i, len(got.Data), got.Error)
		}
	}
}

// TestLocateManyLargeRecords checks that the limit on a reply's data does not apply to locations.
func TestLocateManyLargeRecords(t *testing.T) { testenv.Virtual(t, testLocateManyLargeRecords) }

func testLocateManyLargeRecords(t *testing.T) {
	q := &proto.ReadFilesRequest{CachedOnly: true, Locate: true}
	for i := range 64 {
		q.Files = append(q.Files, file(uint64(i+1), mib/2))
	}

	if response, err := serve(t, 100*mib).server.ReadFiles(t.Context(), q); len(response.GetFiles()) != 64 {
		t.Errorf("%d answers, error %v", len(response.GetFiles()), err)
	}
}
