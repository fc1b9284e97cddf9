//go:build integration

package gateway_test

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// The tests in this file run other projects' clients and test suites. make test-s3, test-webhdfs
// and test-rest install those with .ci/install/clients.

// tools returns the directory of the installed clients, or skips the test.
func tools(t *testing.T, target string) string {
	dir := os.Getenv("FOREBAY_CLIENTS")
	if dir == "" {
		testenv.Missing(t, "it needs other projects' clients: run make %s", target)
	}
	return dir
}

// command returns a command whose environment points to the fixture's gateway, as u.
func (f *fixture) command(u user, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(f.ctx, name, args...)
	cmd.Dir = f.TempDir()
	cmd.Env = []string{
		"PATH=" + filepath.Dir(name) + ":" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "LANG=C.UTF-8",
		"PYTHONDONTWRITEBYTECODE=1", "AWS_EC2_METADATA_DISABLED=true",
		"FOREBAY_CLIENTS=" + os.Getenv("FOREBAY_CLIENTS"), "AWS_ENDPOINT_URL=http://" + f.gateway.S3,
		"AWS_REGION=us-east-1",
		"AWS_DEFAULT_REGION=us-east-1", "AWS_ACCESS_KEY_ID=" + u.key.ID, "AWS_SECRET_ACCESS_KEY=" + u.key.Secret,
		"FOREBAY_URL=http://" + f.gateway.REST, "TOKEN=" + u.token.Secret,
	}
	return cmd
}

// succeeds runs cmd, and logs its output.
func (f *fixture) succeeds(cmd *exec.Cmd) {
	f.Helper()
	out, err := cmd.CombinedOutput()
	f.Logf("%s", out)
	if err != nil {
		f.Errorf("%s: %v", cmd, err)
	}
}

// pytest runs a file of testdata against a new cluster, as the given user.
func pytest(t *testing.T, target, file, as string, prepare ...func(*fixture)) {
	dir := tools(t, target)
	f := start(t, 1)
	for _, step := range prepare {
		step(f)
	}

	f.succeeds(f.pytestCommand(f.newUser(as), dir, file))
}

// pytestCommand returns a command that runs a file of testdata with the clients in dir, as u.
func (f *fixture) pytestCommand(u user, dir, file string, flags ...string) *exec.Cmd {
	file, err := filepath.Abs(filepath.Join("testdata", file))
	f.ok(err)

	args := []string{"-m", "pytest", "-v", "--tb=short", "-p", "no:cacheprovider", file}
	return f.command(u, dir+"/python/bin/python", append(args, flags...)...)
}

// TestS3Tools runs aws-cli, boto3, Amazon's CRT client, rclone, DuckDB and pyarrow.
func TestS3Tools(t *testing.T) { pytest(t, "test-s3", "test_s3.py", "alice") }

// TestS3Tables runs deltalake and DuckDB on a mount with the default sync interval, while another
// program writes to the bucket itself.
func TestS3Tables(t *testing.T) {
	dir := tools(t, "test-s3")
	f := start(t, 1)
	store := f.mountS3WithSync(dfs.SyncAuto)

	cmd := f.pytestCommand(f.newUser("root"), dir, "test_tables.py", "--capture=no")
	cmd.Env = append(cmd.Env, "STORE_ENDPOINT="+store.Endpoint, "STORE_COUNTS="+store.Endpoint+remotestore.CountsPath,
		"STORE_ACCESS_KEY="+remotestore.AccessKey, "STORE_SECRET_KEY="+remotestore.SecretKey)
	f.succeeds(cmd)
}

// TestS3SyncAfterBucket checks that rclone uploads nothing to the gateway that it has uploaded to
// the bucket behind it, and the reverse, whether it compares times or checksums.
func TestS3SyncAfterBucket(t *testing.T) {
	program := tools(t, "test-s3") + "/rclone/bin/rclone"
	f := start(t, 1)
	store := f.mountS3()
	root := f.newUser("root")

	tree := t.TempDir()
	for name, size := range map[string]int{"empty": 0, "small.txt": 100, "large": 11 << 20} {
		path := filepath.Join(tree, name)
		f.ok(os.WriteFile(path, random(1, size), 0o644))
		f.ok(os.Chtimes(path, time.Time{}, time.Unix(1e9, 0)))
	}

	toGateway := []string{"--s3-env-auth", "--s3-endpoint=http://" + f.gateway.S3}
	toBucket := []string{
		"--s3-access-key-id=" + remotestore.AccessKey, "--s3-secret-access-key=" + remotestore.SecretKey,
		"--s3-region=" + remotestore.Region, "--s3-endpoint=" + store.Endpoint,
	}

	sync := func(prefix string, flags ...string) string {
		out, err := f.command(root, program, append([]string{
			"sync", "-v", "--config=", "--retries=1", "--s3-provider=Other", "--s3-upload-cutoff=5M", tree,
			":s3:remote/" + prefix,
		}, flags...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}

	for prefix, order := range map[string][2][]string{"in": {toBucket, toGateway}, "out": {toGateway, toBucket}} {
		sync(prefix, order[0]...)
		for _, compare := range []string{"--checksum=false", "--checksum"} {
			out := sync(prefix, append(order[1], compare)...)
			if !strings.Contains(out, "nothing to transfer") || strings.Contains(out, "Updated modification time") {
				t.Errorf("%s with %s: %s", prefix, compare, out)
			}
		}
	}
}

// TestHadoop runs Hadoop's FsShell and fsspec.
func TestHadoop(t *testing.T) {
	pytest(t, "test-webhdfs", "test_webhdfs.py", "alice", func(f *fixture) { f.mountS3() })
}

// TestTrino runs the guide for Trino.
func TestTrino(t *testing.T) { pytest(t, "test-trino", "test_trino.py", "root") }

// TestSchemathesis sends generated requests, and checks the responses against the OpenAPI
// description.
func TestSchemathesis(t *testing.T) {
	dir := tools(t, "test-rest")
	f := start(t, 1)
	f.put("file", []byte("content"))

	// The superuser's run leaves out mounting, which could expose this machine's files to the other
	// requests.
	for name, more := range map[string][]string{"alice": nil, "root": {"--exclude-operation-id", "mount"}} {
		u := f.newUser(name)
		f.succeeds(f.command(u, dir+"/python/bin/schemathesis", slices.Concat([]string{
			"run", "http://" + f.gateway.REST + "/api/v1/openapi.json", "--header",
			"Authorization: Bearer " + u.token.Secret,
			"--max-examples", "25", "--seed", "1", "--no-color",
			// A schema cannot say which paths, durations and combinations of fields are valid.
			"--checks", "all", "--exclude-checks", "positive_data_acceptance",
		}, more)...))
	}
}

// TestS3Suite runs versitygw's integration suite. Exactly the tests in versitygw-passes.txt must
// pass, and versitygw-exclusions.txt must give a reason for each of the others.
func TestS3Suite(t *testing.T) {
	tools(t, "test-s3")
	f := start(t, 1)
	root := f.newUser("root")
	out, _ := f.command(root, testenv.Versitygw(t), "test", "--access", root.key.ID,
		"--secret", root.key.Secret,
		"--endpoint", "http://"+f.gateway.S3, "full-flow").CombinedOutput() // It fails because of the exclusions.

	lines := func(file string) []string {
		text, err := os.ReadFile(filepath.Join("testdata", file))
		f.ok(err)
		return slices.DeleteFunc(strings.Split(string(text), "\n"), func(l string) bool {
			return l == "" || l[0] == '#'
		})
	}

	exclusions, pinned := lines("versitygw-exclusions.txt"), lines("versitygw-passes.txt")
	var passed []string
	failed := 0
	for _, m := range regexp.MustCompile(`(PASS|FAIL) \x1b\[0m([^\s:]+)(.*)`).FindAllStringSubmatch(string(out), -1) {
		if m[1] == "PASS" {
			passed = append(passed, m[2])
		} else {
			failed++
			if slices.Contains(pinned, m[2]) ||
				!slices.ContainsFunc(exclusions, func(pattern string) bool {
					matches, _ := path.Match(pattern, m[2])
					return matches
				}) {
				t.Errorf("%s%.400s", m[2], m[3])
			}
		}
	}

	t.Logf("%d tests passed, and %d failed", len(passed), failed)
	slices.Sort(passed)

	if !slices.Equal(slices.Compact(passed), pinned) {
		actual := filepath.Join(os.TempDir(), "versitygw-passes.txt")
		f.ok(os.WriteFile(actual, []byte(strings.Join(slices.Compact(passed), "\n")+"\n"), 0o644))
		t.Errorf("the passes differ from testdata/versitygw-passes.txt: see %s", actual)
	}
}
