//go:build e2e

package gateway_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/webhdfs"
)

// restAccess says who may attempt each REST operation. A new operation must be added here.
var restAccess = map[string][]string{
	"anyone": {"get-status", "get-usage", "head-file", "list", "read-file"},
	"users": {
		"control-job", "get-blocks", "get-job", "get-summary", "list-jobs", "list-mounts", "list-policies", "mkdir",
		"notify", "remove", "remove-xattr", "rename", "set-attributes", "set-xattr", "submit-job", "whoami",
		"write-file", "list-shares", "list-snapshots", "create-snapshot", "remove-snapshot",
	},
	"superuser": {
		"doctor", "get-activity", "get-cache-advice", "get-master-statuses", "get-masters", "get-report",
		"get-settings", "list-workers", "mount", "put-policy", "remove-policy", "unmount", "update-mount",
	},
}

// TestSecurityMatrix calls every HTTP route without a credential, with an invalid one, with a
// revoked user's, with a user's and with the superuser's.
func TestSecurityMatrix(t *testing.T) {
	f := start(t, 1)
	f.ok(f.root.WriteFile(f.ctx, "/data/private", []byte("private"), client.WithMode(0o600)))
	revoked, root := f.newUser("mallory"), f.newUser("root")
	f.ok(f.store.AddRevocation(f.ctx, "user/mallory"))
	invalid := []string{"", f.alice.token.ID + ".wrong", revoked.token.Secret, "not.a.jwt"}

	call := func(method, url, token string) (int, string) {
		request, err := http.NewRequestWithContext(f.ctx, method, "http://"+url, nil)
		f.ok(err)
		if token != "" {
			request.Header.Set("Authorization", "Bearer "+token)
		}

		response, err := http.DefaultClient.Do(request)
		f.ok(err)
		defer response.Body.Close()

		body, err := io.ReadAll(response.Body)
		f.ok(err)
		return response.StatusCode, string(body)
	}

	var api struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	_, description := call("GET", f.gateway.REST+"/api/v1/openapi.json", "")
	f.ok(json.Unmarshal([]byte(description), &api))

	for path, methods := range api.Paths {
		for method, op := range methods {
			url := f.gateway.REST + strings.NewReplacer("{", "", "}", "").Replace(path)
			method := strings.ToUpper(method)
			access := "users"
			if status, _ := call(method, url, ""); status != http.StatusUnauthorized {
				access, url = "anyone", url+"?path=/data/private" // Only public paths are served.
			} else if status, _ := call(method, url, f.alice.token.Secret); status == http.StatusForbidden {
				access = "superuser"
			}

			if !slices.Contains(restAccess[access], op.OperationID) {
				t.Errorf("%s is open to %s, but restAccess does not say so", op.OperationID, access)
			}

			for _, token := range invalid {
				if status, body := call(method, url, token); status != http.StatusUnauthorized {
					t.Errorf("%s with the token %q: %d %s", op.OperationID, token, status, body)
				}
			}

			if status, body := call(method, url, root.token.Secret); status == 401 || status == 403 {
				t.Errorf("%s as the superuser: %d %s", op.OperationID, status, body)
			}
		}
	}

	for _, op := range webhdfs.Operations() {
		method, name, _ := strings.Cut(op, " ")
		url := f.gateway.REST + "/webhdfs/v1/data/missing?op=" + name
		for _, token := range invalid {
			if status, body := call(method, url, token); status != http.StatusUnauthorized {
				t.Errorf("WebHDFS %s with the token %q: %d %s", op, token, status, body)
			}
		}

		if status, body := call(method, url, f.alice.token.Secret); status == http.StatusUnauthorized {
			t.Errorf("WebHDFS %s as a user: %d %s", op, status, body)
		}
		if status, body := call(method, url+"&doas=root", f.alice.token.Secret); status != http.StatusForbidden {
			t.Errorf("WebHDFS %s as another user: %d %s", op, status, body)
		}
	}

	// S3's routes are the combinations of a method, a target and a subresource.
	for _, method := range []string{"GET", "HEAD", "PUT", "POST", "DELETE"} {
		for _, target := range []string{"/data", "/data/private", "/data/new", "/new"} {
			for sub := range strings.FieldsSeq("- acl attributes cors delete legal-hold list-type=2 location " +
				"object-lock ownershipControls partNumber=1&uploadId=1 policy restore retention select tagging " +
				"uploadId=1 uploads versioning versions website") {
				url := fmt.Sprintf("%s%s?%s", f.gateway.S3, target, strings.Trim(sub, "-"))
				if status, body := call(method, url, ""); status < 400 {
					t.Errorf("anonymous S3 %s %s: %d %s", method, url, status, body)
				}
			}
		}
	}

	for _, key := range []auth.Credential{revoked.key, {ID: f.alice.key.ID, Secret: "wrong"}} {
		if _, err := s3Client("http://"+f.gateway.S3, key.ID, key.Secret).ListBuckets(f.ctx, nil); err == nil {
			t.Errorf("S3 accepts the key %s of %q", key.ID, key.User)
		}
	}
}
