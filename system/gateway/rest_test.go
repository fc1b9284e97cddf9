//go:build e2e

package gateway_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// step is a request, and the status and text that its response must have.
type step struct {
	line, body string
	status     int
	want       string
}

// run sends the steps as u. prefix goes before each path.
func (f *fixture) run(u user, prefix string, steps ...step) {
	f.Helper()
	for _, s := range steps {
		line := strings.Replace(s.line, " ", " "+prefix, 1)
		f.expect(f.call(u, line, []byte(s.body), "Content-Type", "application/json"), s.status, s.want)
	}
}

// TestRESTFiles checks ranges, ETags and errors.
func TestRESTFiles(t *testing.T) {
	f := start(t, 1)
	const file = " /api/v1/files?path=/data/f"
	call := func(method, body string, headers ...string) response {
		return f.call(f.alice, method+file, []byte(body), headers...)
	}
	etag := f.expect(call("PUT", "0123456789", "If-None-Match", "*"), 204).Header.Get("ETag")
	if head := f.expect(call("HEAD", ""), 200); head.Header.Get("ETag") != etag || head.ContentLength != 10 {
		t.Errorf("PUT returned the ETag %s, and HEAD %v", etag, head.Header)
	}

	f.expect(call("GET", "", "Range", "bytes=-3"), 206, "789")
	f.expect(call("GET", "", "If-None-Match", etag), 304)

	for _, r := range []response{
		f.expect(call("GET", "", "Range", "bytes=10-"), 416),
		f.expect(call("PUT", "x", "If-None-Match", "*"), 412),
		f.expect(call("PUT", "x", "Content-Range", "bytes 0-0/10"), 400),
		f.expect(call("DELETE", "", "If-Match", `"other"`), 412),
		f.expect(call("POST", ""), 405),
		f.expect(f.call(f.alice, "GET /nothing", nil), 404),
		f.expect(f.call(f.alice, "GET /api/v1/files?path=/data", nil), 409),
		f.expect(f.call(f.alice, "DELETE"+file+"&recursiv=true", nil), 422),
	} {
		if got := r.Header.Get("Content-Type"); got != "application/problem+json" {
			t.Errorf("the status %d has the type %q", r.StatusCode, got)
		}
	}

	f.holds("/data/f", []byte("0123456789"))
	next := f.expect(call("PUT", "0123456789", "If-Match", etag), 204).Header.Get("ETag")
	f.expect(call("PUT", "stale", "If-Match", etag), 412)
	f.expect(call("DELETE", "", "If-Match", next), 204)
	f.expect(call("GET", ""), 404, "urn:forebay:error:not-found")
}

// TestRESTMetadata checks the operations on the namespace, and paging.
func TestRESTMetadata(t *testing.T) {
	f := start(t, 1)
	f.run(f.alice, "/api/v1",
		step{"POST /directories?path=/data/a/b&parents=true&mode=700", "", 201, ""},
		step{"PUT /files?path=/data/a/b/f", "12345", 204, ""},
		step{"PATCH /status?path=/data/a/b/f", `{"mode":"600","pinned":true}`, 204, ""},
		step{"PATCH /status?path=/data/a/b/f", `{"owner":"root"}`, 403, ""},
		step{"PUT /xattrs?path=/data/a/b/f&name=user.k", `{"value":"dg=="}`, 204, ""},
		step{"POST /rename?path=/data/a/b/f&target=/data/a/g", "", 204, ""},
		step{"POST /rename?path=/data/a/b&target=/data/a/g", "", 409, ""},
		step{"GET /status?path=/data/a/g", "", 200, `"mode":"0600","owner":"alice"`},
		step{"GET /status?path=/data/a/g", "", 200, `"user.k":"dg=="`},
		step{"DELETE /xattrs?path=/data/a/g&name=user.k", "", 204, ""},
		step{"GET /blocks?path=/data/a/g", "", 200, f.cluster.Nodes("worker")[0].Address},
		step{"GET /usage?path=/data/a", "", 200, `"files":1,"directories":1,"bytes":5`},
		step{"DELETE /files?path=/data/a", "", 409, "not-empty"},
		step{"DELETE /files?path=/data/a&recursive=true", "", 204, ""},
	)

	var want, got []string
	for i := range 6 {
		want = append(want, fmt.Sprint("n &", i))
		f.put(want[i], nil)
	}

	var page struct {
		Items []struct{ Name string }
		Next  string
	}
	for more := true; more; more = page.Next != "" {
		r := f.call(f.alice, "GET /api/v1/entries?path=/data&limit=2&after="+url.QueryEscape(page.Next), nil)
		page.Next = ""
		f.ok(json.Unmarshal([]byte(r.body), &page))
		got = append(got, page.Items[0].Name, page.Items[1].Name)
	}

	if !slices.Equal(got, want) {
		t.Errorf("the pages have %q", got)
	}
}

// TestRESTAdministration checks mounts, jobs, policies and the cluster's state.
func TestRESTAdministration(t *testing.T) {
	f := start(t, 1)
	root := f.newUser("root")
	dir := t.TempDir()
	f.ok(os.WriteFile(filepath.Join(dir, "f"), []byte("stored"), 0o644))
	mount := fmt.Sprintf(`{"uri":%q,"readOnly":true}`, dir)
	f.run(f.alice, "/api/v1", step{"POST /mounts?path=/m", mount, 403, ""}, step{"GET /cluster", "", 403, ""})

	f.run(root, "/api/v1",
		step{"POST /mounts?path=/m", mount, 201, ""},
		step{"PUT /files?path=/m/g", "x", 403, "read-only"},
		step{"PATCH /mounts?path=/m", `{"syncInterval":"5s"}`, 204, ""},
		step{"GET /mounts", "", 200, `"syncInterval":"5s"`},
		step{"POST /jobs", `{"kind":"load","paths":["/m"]}`, 201, `"id":1`},
	)

	testenv.UntilWithin(f, time.Minute, "the job is done", func() bool {
		return strings.Contains(f.call(root, "GET /api/v1/jobs?finished=true", nil).body, `"state":"done"`)
	})

	f.run(root, "/api/v1",
		step{"GET /jobs/1", "", 200, `"done":1`},
		step{"POST /jobs/1/cancel", "", 409, ""},
		step{
			"POST /policies", `{"name":"p","pattern":"/data","pin":true,"olderThan":"1h"}`, 200, `"olderThan":"1h0m0s"`,
		},
		step{"DELETE /policies/p", "", 200, "[]"},
		step{"DELETE /mounts?path=/m", "", 204, ""},
		step{"GET /cluster", "", 200, `"state":"live"`},
		step{"GET /cluster/masters", "", 200, "m1"},
		step{"GET /cluster/doctor", "", 200, `"masters":1`},
	)
}

// TestRESTState checks the operations that the console displays.
func TestRESTState(t *testing.T) {
	f := start(t, 1)
	root := f.newUser("root")
	master := f.cluster.Masters()[0]
	worker := f.cluster.Nodes("worker")[0].Address

	f.run(f.alice, "/api/v1",
		step{"GET /whoami", "", 200, `{"name":"alice","groups":["alice"],"superuser":false}`},
		step{"PUT /files?path=/data/d/f&parents=true", "12345", 204, ""},
		step{"GET /summary?path=/data/d", "", 200, `"files":1,"directories":0,"bytes":5`},
		step{"GET /summary?path=/data/d", "", 200, `"cachedBytes":5`},
		step{"POST /jobs", `{"kind":"setattr","paths":["/data/d"]}`, 422, "needs attributes"},
		step{"POST /jobs", `{"kind":"setattr","paths":["/data/d"],"attributes":{"pinned":true}}`, 201, ""},
	)

	testenv.UntilWithin(f, time.Minute, "the job has pinned the file", func() bool {
		return strings.Contains(f.call(f.alice, "GET /api/v1/status?path=/data/d/f", nil).body, `"pinned":true`)
	})

	f.run(root, "/api/v1",
		step{"GET /whoami", "", 200, `"superuser":true`},
		step{"POST /mounts?path=/m", `{"uri":"synthetic://100","readOnly":true}`, 201, ""},
		step{"GET /summary?path=/m", "", 200, `"complete":false`},
		step{"GET /summary?path=/m", "", 200, `"files":0,`}, // The first summary has imported nothing.
		step{"GET /cluster/activity", "", 200, `"history":[`},
		step{"GET /cluster/masters/status", "", 200, `"node":"m1","serving":true`},
		step{"GET /cluster/workers", "", 200, `"tiers":[{"name":"SSD","capacityBytes":536870912,`},
		step{"GET /cluster/cache-advice", "", 200, `"workers":1`},
		step{"GET /cluster/settings?node=" + master, "", 200, `"key":"master.id","value":"m1"`},
		step{"GET /cluster/settings?node=" + worker, "", 200, `"key":"worker.address","value":"` + worker},
		step{"GET /cluster/settings?node=" + f.gateway.S3, "", 404, "no master or worker"},
	)

	// Neither API lets a browser run a user's file in the console's origin.
	for _, path := range []string{"/api/v1/files?path=/data/d/f", "/webhdfs/v1/data/d/f?op=OPEN"} {
		h := f.expect(f.call(f.alice, "GET "+path, nil), 200, "12345").Header
		if !strings.HasPrefix(h.Get("Content-Security-Policy"), "sandbox;") ||
			h.Get("Content-Type") != "application/octet-stream" || h.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s has the headers %v", path, h)
		}
	}
	f.expect(f.call(user{}, "GET /", nil), 200, "<title>Forebay</title>")
}

// TestWebHDFS checks the operations and exceptions without Hadoop. TestHadoop uses its real client.
func TestWebHDFS(t *testing.T) {
	f := start(t, 1)
	f.run(f.alice, "/webhdfs/v1/data",
		step{"PUT /d/f?op=CREATE&permission=640", "abc", 201, ""},
		step{"PUT /d/f?op=CREATE", "x", 403, "FileAlreadyExistsException"},
		step{"PUT /d/f?op=CREATE&data=true", "x", 403, "FileAlreadyExistsException"},
		step{"PUT /d/f/g?op=CREATE", "x", 403, "ParentNotDirectoryException"},
		step{"PUT /d/f?op=CREATE&overwrite=maybe", "x", 400, "IllegalArgumentException"},
		step{"PUT /d/f?op=SETXATTR&xattr.name=user.k&xattr.value=0x4142&flag=CREATE", "", 200, ""},
		step{"POST /d/f?op=APPEND", "def", 200, ""},
		step{"PUT /d/g?op=CREATE", "ghi", 201, ""},
		step{"POST /d/f?op=CONCAT&sources=/data/d/g,/data/d/g", "", 400, "distinct"},
		step{"POST /d/f?op=CONCAT&sources=/data/d/g", "", 200, ""},
		step{"GET /d/g?op=GETFILESTATUS", "", 404, "FileNotFoundException"},
		step{"POST /d/f?op=TRUNCATE&newlength=10", "", 400, "larger"},
		step{"POST /d/f?op=TRUNCATE", "", 400, "newlength"},
		step{"POST /d/f?op=TRUNCATE&newlength=8", "", 200, "true"},
		step{"GET /d/f?op=OPEN&offset=2&length=100", "", 200, "cdefgh"},
		step{"GET /d/f?op=GETFILESTATUS", "", 200, `"length":8,"owner":"alice"`},
		step{"GET /d?op=LISTSTATUS", "", 200, `"permission":"640"`},
		step{"GET /d/f?op=GETXATTRS&encoding=base64", "", 200, `"0sQUI="`},
		step{"GET /d?op=GETCONTENTSUMMARY", "", 200, `"fileCount":1,"length":8`},
		step{"GET /d/f?op=GETFILEBLOCKLOCATIONS", "", 200, `"length":8`},
		step{"PUT /d/f?op=MODIFYACLENTRIES&aclspec=user:bob:rw-", "", 200, ""},
		step{"GET /d/f?op=GETACLSTATUS", "", 200, `["user:bob:rw-","group::r--"]`},
		step{"PUT /d/f?op=REMOVEACL", "", 200, ""},
		step{"GET /d/f?op=GETACLSTATUS", "", 200, `"permission":"640"`},
		step{"PUT /d/f?op=RENAME&destination=/data/none/f", "", 200, "false"},
		step{"PUT /d/f?op=RENAME&destination=/data", "", 200, "true"},
		step{"PUT /d/empty?op=CREATE", "", 201, ""},
		step{"GET /d/empty?op=GETFILECHECKSUM", "", 200, "70bc8f4b72a86921468bf8e8441dce51"}, // as HDFS has it
		step{"DELETE /d?op=DELETE", "", 403, "PathIsNotEmptyDirectoryException"},
		step{"DELETE /d?op=DELETE&recursive=true", "", 200, "true"},
		step{"DELETE /d?op=DELETE", "", 200, "false"},
		step{"PUT /?op=CREATESNAPSHOT", "", 400, "UnsupportedOperationException"},
	)

	f.run(f.newUser("bob"), "/webhdfs/v1/data",
		step{"GET /f?op=OPEN", "", 403, "AccessControlException"},
		step{"GET /f?op=OPEN&doas=alice", "", 403, "AccessControlException"},
		step{"GET /f?op=CHECKACCESS&fsaction=r--", "", 403, "AccessControlException"},
	)
	f.holds("/data/f", []byte("abcdefgh"))
}
