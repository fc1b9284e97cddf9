package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestWorkerCutOffFromStore checks that callers who wait for a store do not stay with the one
// worker that cannot reach it.
func TestWorkerCutOffFromStore(t *testing.T) {
	onSlowConfig(t, Config{Workers: 2}, func(ctx context.Context, s *slowStore) {
		s.World.Net.Partition([]string{"w1"}, []string{storeNode})
		content := make([]byte, 20<<20)
		for i := range 6 {
			bounded, cancel := s.node.WithTimeout(ctx, 3*time.Minute)
			path := fmt.Sprint("/f", i)
			s.check(s.client.WriteFile(bounded, path, content, client.WithWriteType(dfs.WriteThrough)))

			got, err := s.client.ReadFile(bounded, path)
			cancel()
			s.check(err)
			if !bytes.Equal(got, content) {
				t.Errorf("%s has other bytes", path)
			}
		}
	})
}
