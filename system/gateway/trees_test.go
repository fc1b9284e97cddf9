//go:build e2e

package gateway_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// TestDeleteUnseenEntries checks that a recursive delete removes what another program has added,
// but only if the user may.
func TestDeleteUnseenEntries(t *testing.T) {
	f := start(t, 1)
	for line, status := range map[string]int{
		"DELETE /webhdfs/v1/data/d?op=DELETE&recursive=true": 200,
		"DELETE /api/v1/files?path=/data/d&recursive=true":   204,
	} {
		f.put("d/seen", nil)
		f.expect(f.signed("GET /data"), 200, "d/seen")
		unseen := filepath.Join(f.under, "data/d/unseen")
		f.ok(os.Mkdir(unseen, 0o700))
		f.ok(os.WriteFile(filepath.Join(unseen, "k"), nil, 0o600))

		f.expect(f.call(f.alice, line, nil), 403)
		f.equal("[seen unseen] [k]", f.stored("data/d"), f.stored("data/d/unseen"))

		f.ok(os.Chmod(unseen, 0o777))
		f.expect(f.call(f.alice, line, nil), status)
		f.equal("[]", f.stored("data"))
	}
}

// TestContentSummary checks that a summary lists the store if and only if its totals are incomplete
// or older than the sync interval.
func TestContentSummary(t *testing.T) {
	f := start(t, 1)
	store := f.mountS3()
	direct := s3Client(store.Endpoint, remotestore.AccessKey, remotestore.SecretKey)
	add := func(key string) {
		f.ok(errorOf(direct.PutObject(f.ctx,
			&s3.PutObjectInput{Bucket: new("remote"), Key: &key, Body: strings.NewReader("abc")})))
	}

	for _, mount := range []dfs.Path{"/", "/remote"} {
		f.ok(admin.For(f.root).UpdateMount(f.ctx, mount, admin.MountUpdate{SyncInterval: new(time.Hour)}))
	}
	for _, key := range []string{"t/a/1", "t/a/2"} {
		add(key)
		f.run(f.alice, "/webhdfs/v1", step{"GET /?op=GETCONTENTSUMMARY", "", 200, `"fileCount":1,"length":3`})
	}

	f.ok(admin.For(f.root).UpdateMount(f.ctx, "/remote", admin.MountUpdate{SyncInterval: new(time.Duration(0))}))
	f.run(f.alice, "/webhdfs/v1", step{"GET /?op=GETCONTENTSUMMARY", "", 200, `"fileCount":2,"length":6`})
}

// TestTrash checks that each user gets a private trash in the store of the file.
func TestTrash(t *testing.T) {
	f := start(t, 1)
	f.mountS3()

	// This sends the requests of Hadoop's TrashPolicyDefault.
	discard := func(u user, dir, trash string) {
		t.Helper()
		f.run(u, "/webhdfs/v1",
			step{"PUT " + dir + "/f?op=CREATE", "data", 201, ""},
			step{"GET " + dir + "/f?op=GETTRASHROOT", "", 200, `"` + trash + `"`},
			step{"PUT " + trash + "/Current?op=MKDIRS&permission=700", "", 200, "true"},
			step{"PUT " + dir + "/f?op=RENAME&renameoptions=TO_TRASH&destination=" + trash + "/Current/f", "", 200, ""},
			step{"GET " + trash + "/Current/f?op=GETTRASHROOT", "", 200, `"` + trash + `"`},
		)
		f.holds(trash+"/Current/f", []byte("data"))
	}

	bob := f.newUser("bob")
	f.ok(f.root.Mkdir(f.ctx, "/user/alice", client.WithParents()))
	f.ok(f.root.SetAttr(f.ctx, "/user/alice", client.Attributes{Owner: new("alice")}))
	discard(f.alice, "/data/a", "/user/alice/.Trash")
	discard(bob, "/data/b", "/data/.Trash-bob")
	discard(f.alice, "/remote/a", "/remote/.Trash-alice")
	discard(bob, "/remote/b", "/remote/.Trash-bob")

	f.run(bob, "/webhdfs/v1",
		step{"GET /?op=GETTRASHROOTS", "", 200, `"/data/.Trash-bob"`},
		step{"GET /?op=GETTRASHROOTS", "", 200, `"/remote/.Trash-bob"`},
		step{"GET /remote/.Trash-alice?op=LISTSTATUS", "", 403, "AccessControlException"},
		step{"PUT /remote/.Trash-carol?op=MKDIRS&permission=777", "", 200, "true"},
	)
	discard(f.newUser("carol"), "/remote/c", "/remote/c/.Trash-carol")
}
