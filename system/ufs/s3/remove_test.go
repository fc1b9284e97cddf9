package s3_test

import (
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestRemoveFilesAgain fails the first request of a removal. The retry must finish it, but spare what
// another program has written since.
func TestRemoveFilesAgain(t *testing.T) {
	for name, test := range map[string]struct {
		paths              []string
		applied, rewritten bool
	}{
		"a batch is lost":                     {[]string{"a", "b"}, false, false},
		"the reply to a batch is lost":        {[]string{"a", "b"}, true, false},
		"a file of a batch is written again":  {[]string{"a", "b"}, true, true},
		"the reply for a single file is lost": {[]string{"a"}, true, false},
		"a single file is written again":      {[]string{"a"}, true, true},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			server := s3fake.Start(t)
			s := ufs.Retry(host.NewReal(), openFake(t, server, "s3://bucket"), ufs.RetryOptions{})
			files := ufs.RemovalsOf(test.paths...)
			for i, path := range test.paths {
				files[i].Fingerprint = ufstest.Put(t.Context(), t, s, path, []byte("ours")).Fingerprint
			}
			time.Sleep(time.Minute)

			var failed, written atomic.Bool
			server.Fail(func(r *http.Request) *s3fake.Failure {
				if (r.Method == http.MethodDelete || r.URL.Query().Has("delete")) && !failed.Swap(true) {
					return &s3fake.Failure{Status: http.StatusInternalServerError, After: test.applied}
				}
				if test.rewritten && failed.Load() && !written.Swap(true) {
					server.Put("a", "ours") // Only its time differs.
				}
				return nil
			})

			err := ufs.RemoveFiles(t.Context(), s, files)
			left := slices.DeleteFunc(test.paths, func(key string) bool { return !slices.Contains(server.Keys(), key) })
			spared := slices.Equal(left, []string{"a"}) && !files[0].Done
			if test.rewritten && (!dfs.IsKind(err, dfs.Unknown) || !spared) {
				t.Errorf("%q are left after %v, want the new object and an unknown outcome", left, err)
			}
			if !test.rewritten && (err != nil || len(left) > 0 || !files[0].Done) {
				t.Errorf("%q are left after %v", left, err)
			}
		})
	}
}
