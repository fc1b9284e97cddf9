//go:build e2e

package integration_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestPlantedSecrets gives secrets to mounts that work and to mounts that fail, creates an access
// key and a token, and then searches for them in everything that the cluster stores or says.
func TestPlantedSecrets(t *testing.T) {
	onBoth(t, func(f *fixture) {
		// These are random, so that the inode store cannot compress their first occurrence.
		const planted, control = "T4mZ8qLc2XvR9hWb6NsK", "j7Yd3Gp5Fu1E"
		store := s3fake.Start(f)
		endpoint := store.Options()["endpoint"]
		var said strings.Builder
		say := func(line string) error {
			out, err := f.run(strings.Fields(strings.NewReplacer("SECRET", planted, "URL", endpoint).Replace(line))...)
			said.WriteString(out)
			return err
		}

		f.ok(say("fs mount /" + control + " s3://bucket --option endpoint=URL --option path_style=true " +
			"--option region=us-east-1 --option access_key=SECRET1 --option secret_key=SECRET2"))
		f.ok(say("fs mount update /" + control + " --option session_token=SECRET3"))
		f.ok(f.root.WriteFile(f.ctx, "/"+control+"/file", []byte("data"))) // The worker needs the secrets.

		for _, failing := range []string{
			"s3://user:SECRET@bucket",
			"s3://b --option endpoint=URL --option access_key=a --option secret_key=SECRET --option unknown=1",
			"az://c --option endpoint=http://127.0.0.1:1/a --option account=a --option sas_token=sv=1&sig=SECRET",
			"az://c --option account=a --option connection_string=SECRET",
			"az://c --option account=a --option account_key=!SECRET",
			"gs://b --option credentials=SECRET",
			"swift://c --option auth_url=http://127.0.0.1:1/v1.0 --option user=a:b --option password=SECRET",
		} {
			if say("fs mount /failing "+failing) == nil {
				f.Errorf("mounted %s", failing)
			}
		}

		secrets := []string{planted}
		for _, kind := range []string{"key", "token"} {
			var c auth.Credential
			f.ok(json.Unmarshal([]byte(f.mustRun("auth", kind, "create", "alice", "--json")), &c))
			secrets = append(secrets, c.Secret[len(c.Secret)-30:])
		}

		store.Fail(func(*http.Request) *s3fake.Failure { return &s3fake.Failure{Status: 403, Code: "AccessDenied"} })
		_ = say("admin doctor") // It reports the failing store.

		for _, line := range []string{
			"fs mounts", "fs mounts --json", "admin report --json", "auth key ls --json", "auth token ls --json",
			"config show", "admin journal checkpoint", "admin backup " + filepath.Join(f.dir, "backup"),
		} {
			if err := say(line); err != nil {
				f.Fatalf("%s: %v\n%s", line, err, &said)
			}
		}

		for _, url := range f.metrics {
			response, err := http.Get(url)
			f.ok(err)
			f.ok(failure(io.Copy(&said, response.Body)))
			f.ok(response.Body.Close())
		}

		f.ok(os.WriteFile(filepath.Join(f.dir, "output"), []byte(said.String()), 0o600))
		testenv.UntilWithin(f, time.Minute, "the backup is audited", func() bool {
			return f.auditCount("administration", "Admin/Backup") > 0
		})

		var withControl []string
		f.ok(filepath.WalkDir(f.dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}

			content, _ := os.ReadFile(path) // The servers may have removed the file.
			for _, secret := range secrets {
				for _, form := range []string{secret, base64.StdEncoding.EncodeToString([]byte(secret))} {
					if i := bytes.Index(content, []byte(form)); i >= 0 {
						f.Errorf("%s has a secret: %q", path, content[max(i-200, 0):i+len(form)])
					}
				}
			}

			if bytes.Contains(content, []byte(control[4:])) { // Its start may be compressed with what precedes it.
				withControl = append(withControl, path)
			}
			return nil
		}))

		for _, place := range []string{"/journal/", "/metadata/", "/backup", "/audit/", "/output"} {
			if !strings.Contains(strings.Join(withControl, " "), place) {
				f.Errorf("the search is blind: it does not find the mount's path in %s", place)
			}
		}
	}, "FOREBAY_SECURITY_MOUNTS=s3://,az://,gs://,swift://,http://", "FOREBAY_LOG_LEVEL=debug")
}
