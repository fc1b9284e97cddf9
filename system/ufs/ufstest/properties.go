package ufstest

import (
	"maps"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// putWith writes an object of the given size with the properties p.
func (f *fixture) putWith(path string, size int64, p dfs.Properties) {
	f.Helper()
	w, err := f.s.Create(f.ctx, path, ufs.CreateOptions{Properties: p})
	f.ok("create", err)
	defer w.Abort()

	_, err = w.Write(make([]byte, size))
	f.ok("write", err)
	_, err = w.Commit(f.ctx, ufs.CommitOptions{Mode: 0o644})
	f.ok("commit", err)
}

// wantProperties checks that the object at path has the headers of want, and exactly its metadata
// and tags.
func (f *fixture) wantProperties(when, path string, want dfs.Properties) {
	f.Helper()
	e, err := ufs.ReadProperties(f.ctx, f.s, path, dfs.Properties{})
	f.ok("read properties", err)

	got := *e.Properties
	same := maps.Equal(got.Metadata, want.Metadata) && maps.Equal(got.Tags, want.Tags)
	for name, value := range want.Headers {
		same = same && got.Headers[name] == value
	}
	if !same {
		f.Errorf("%s, %s has %s, want %s", when, path, got.Encode(), want.Encode())
	}
}

// testProperties checks that small and large objects get their properties, and keep them in an
// edit but not in an overwrite.
func testProperties(t TB, f *fixture) {
	f.put("page.html", "x")
	e, err := f.s.Stat(f.ctx, "page.html")
	f.ok("stat", err)
	if e.Properties == nil || f.o.NoProperties {
		f.notApplicable = "the store keeps no properties"
		return
	}
	f.wantProperties("by default", "page.html",
		dfs.Properties{Headers: map[string]string{dfs.HeaderContentType: "text/html; charset=utf-8"}})

	p := dfs.Properties{
		Headers:  map[string]string{dfs.HeaderContentType: "text/csv", dfs.HeaderContentDisposition: "attachment"},
		Metadata: map[string]string{"origin": "lab", "run-id": "7"},
	}

	tags := map[string]string{"team": "a b"}
	if err := ufs.SetTags(f.ctx, f.s, "page.html", tags); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		f.ok("set tags", err)
		f.wantProperties("after SetTags", "page.html", dfs.Properties{Tags: tags})
		p.Tags = tags
	}

	for _, size := range []int64{1, max(f.o.BigObjectBytes, 2)} {
		f.putWith("f", size, p)
		f.wantProperties("after a write", "f", p)
		f.putWith("f", size+1, dfs.Properties{InStore: true})
		f.wantProperties("after an edit", "f", p)
	}

	f.putWith("f", 1, dfs.Properties{})
	f.wantProperties("after an overwrite", "f",
		dfs.Properties{Headers: map[string]string{dfs.HeaderContentDisposition: ""}})
}
