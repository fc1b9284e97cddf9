//go:build e2e

package node

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestConcurrentOverwrites checks that while several writers overwrite a multi-block file, every
// read returns one complete version, versions never go backwards, and the file is never missing.
func TestConcurrentOverwrites(t *testing.T) { testenv.Virtual(t, testConcurrentOverwrites) }

func testConcurrentOverwrites(t *testing.T) {
	const size, path = 5 << 19, dfs.Path("/meet")
	_, c := start(t, 1, 2)
	content := func(writer, n int) []byte {
		line := fmt.Appendf(nil, "writer %d, number %04d\n", writer, n)
		return bytes.Repeat(line, size/len(line)+1)[:size]
	}
	write := func(ctx context.Context, data []byte, how dfs.WriteType) error {
		return c.WriteFile(ctx, string(path), data, client.WithBlockSize(1<<20), client.WithWriteType(how))
	}
	if err := write(t.Context(), content(9, 0), dfs.WriteCacheThrough); err != nil {
		t.Fatal(err)
	}

	ctx, end := context.WithTimeout(t.Context(), time.Minute)
	defer end()

	var all sync.WaitGroup
	var mu sync.Mutex
	wrote, read := 0, 0

	// The test ends after this many successful reads and writes. The number is small because
	// concurrent writers abort each other's writes.
	const enough = 5
	count := func(n *int) {
		mu.Lock()
		defer mu.Unlock()
		*n++
		if wrote >= enough && read >= enough {
			end()
		}
	}

	for writer := range 3 {
		how := []dfs.WriteType{dfs.WriteCacheThrough, dfs.WriteMustCache, dfs.WriteAsyncThrough}[writer]
		all.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				err := write(t.Context(), content(writer, n), how)
				if err != nil && !dfs.IsKind(err, dfs.Stale) && !dfs.IsKind(err, dfs.Conflict) {
					t.Errorf("writer %d: %v", writer, err)
					return
				}
				if err == nil {
					count(&wrote)
				}
			}
		})
	}

	for range 3 {
		all.Go(func() {
			for newest := uint64(0); ctx.Err() == nil; {
				f, err := c.Open(t.Context(), string(path))
				if err != nil {
					t.Errorf("open: %v", err)
					return
				}

				var got bytes.Buffer
				_, err = f.WriteTo(&got)
				version := f.Status().Version
				_ = f.Close()
				if dfs.IsKind(err, dfs.Stale) { // The file was replaced during the read.
					continue
				}

				line, _, _ := bytes.Cut(got.Bytes(), []byte("\n"))
				whole := bytes.Repeat(append(line, '\n'), size/(len(line)+1)+1)[:size]
				if err != nil || !bytes.Equal(got.Bytes(), whole) || version < newest {
					t.Errorf("version %d after %d: %d bytes that begin with %q, %v",
						version, newest, got.Len(), line, err)
					return
				}

				newest = version
				count(&read)
			}
		})
	}

	all.Wait()
	if wrote < enough || read < enough {
		t.Errorf("only %d writes and %d reads succeeded", wrote, read)
	}
}
