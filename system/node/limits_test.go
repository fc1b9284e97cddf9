//go:build e2e

package node

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// TestLimitsOfMounts checks that the max_requests and max_rate mount options throttle an under
// store, after an initial burst of one second's allowance.
func TestLimitsOfMounts(t *testing.T) { testenv.Virtual(t, testLimitsOfMounts) }

func testLimitsOfMounts(t *testing.T) {
	for _, c := range []struct {
		options map[string]string
		want    time.Duration
	}{
		{nil, 0},
		{map[string]string{"max_requests": "10"}, 3 * time.Second},
		{map[string]string{"max_rate": "1MiB"}, 4 * time.Second},
	} {
		v := hosttest.NewVirtual(1)
		dir := t.TempDir()
		ctx := context.Background()
		err := v.Run(func() {
			s, err := OpenStore(ctx, v, dir, c.options)
			if err != nil {
				t.Error(err)
				return
			}
			defer s.Close()

			begun := v.Now()
			for range 40 {
				w, err := s.Create(ctx, "f", ufs.CreateOptions{})
				if err == nil {
					_, err = w.Write(make([]byte, 128<<10))
					w.Abort()
				}
				if err != nil {
					t.Error(err)
				}
			}

			if took := v.Now().Sub(begun); took.Round(time.Second) != c.want {
				t.Errorf("%v: 40 requests with 5 MiB took %v, want %v", c.options, took, c.want)
			}
		})
		if err != nil {
			t.Error(err)
		}
	}

	for _, bad := range []string{"max_requests=0", "max_requests=many", "max_rate=1KiB", "max_rate="} {
		key, value, _ := strings.Cut(bad, "=")
		_, err := OpenStore(t.Context(), host.NewReal(), t.TempDir(), map[string]string{key: value})
		if !dfs.IsKind(err, dfs.InvalidArgument) || !strings.Contains(err.Error(), bad) {
			t.Errorf("%s: %v", bad, err)
		}
	}
}
