//go:build e2e

package gateway_test

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestUnmappableKeys checks that no listing or delete succeeds by ignoring a key that has no path.
func TestUnmappableKeys(t *testing.T) {
	f := start(t, 1)
	store := s3fake.Start(t)
	for _, key := range []string{"d/a", "d/tbl", "d/tbl/x", "e//b", "full/", "full/a", "good/a"} {
		store.Put(key, "x")
	}

	options := store.Options()
	options["dir_mode"] = "777"
	f.ok(admin.For(f.root).Mount(f.ctx, admin.Mount{
		Path: "/remote", URI: "s3://bucket", Shared: true, SyncInterval: dfs.SyncAuto, Options: options,
	}))

	f.expect(f.signed("DELETE /remote/d/tbl"), 400, "same name")
	f.expect(f.signed("DELETE /remote/d/"+strings.Repeat("n", 300)), 400)
	f.expect(f.signed("DELETE /remote/e//b"), 400)
	f.expect(f.signed("DELETE /remote/full/"), 400, "has content")
	f.expect(f.signed("DELETE /remote/good/"), 204)
	f.expect(f.signed("DELETE /remote/good"), 204)
	for _, query := range []string{"", "?prefix=d/&delimiter=/", "?prefix=d/t", "?marker=d/a"} {
		f.expect(f.signed("GET /remote"+query), 400, "/remote/d/tbl")
	}
	f.expect(f.signed("GET /remote?prefix=e//"), 400)
	for _, query := range []string{"?delimiter=/", "?prefix=d/a", "?prefix=good/", "?prefix=d//", "?marker=g"} {
		f.expect(f.signed("GET /remote"+query), 200)
	}

	const entries, statuses = "GET /api/v1/entries?path=/remote/d", "GET /webhdfs/v1/remote/d?op=LISTSTATUS"
	f.expect(f.call(f.alice, entries, nil), 422, "/remote/d/tbl")
	f.expect(f.call(f.alice, entries+"&skipUnmappable=true", nil), 200, "/remote/d/a")
	f.expect(f.call(f.alice, statuses, nil), 400, "/remote/d/tbl")

	strict := f.gateway
	f.gateway = f.addGateway("partial", "gateway.partial=true")
	f.expect(f.signed("GET /remote"), 200, "d/tbl/x")
	f.expect(f.call(f.alice, statuses, nil), 200)

	f.gateway = strict
	store.Delete("d/tbl")
	f.expect(f.signed("GET /remote?prefix=d/t"), 200, "d/tbl/x")
}
