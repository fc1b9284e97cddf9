package client

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// randomTree returns a namespace of up to three levels, sometimes with an unlistable directory.
func randomTree(r *rand.Rand) map[string]*pb.FileStatus {
	files := map[string]*pb.FileStatus{"/": directory("/")}
	if r.IntN(2) == 0 {
		files["/denied"] = directory("/denied")
	}

	dirs := []string{"/"}
	for range 3 + r.IntN(15) {
		parent := dirs[r.IntN(len(dirs))]
		p := string(dfs.Path(parent).Join(string(rune('a' + r.IntN(6)))))
		if files[p] != nil {
			continue
		}

		if r.IntN(2) == 0 && strings.Count(p, "/") < 4 {
			files[p] = directory(p)
			dirs = append(dirs, p)
		} else {
			files[p] = &pb.FileStatus{Path: p, Mode: 0o644, Completed: true}
		}
	}
	return files
}

// errStop is an error with which a WalkFunc ends the walk.
var errStop = errors.New("seen enough")

// TestWalkAgainstTheStandard compares WalkDir with fs.WalkDir for random trees and visitor results.
func TestWalkAgainstTheStandard(t *testing.T) {
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 8))
		files := randomTree(r)
		verdicts := map[string]error{}
		for p := range files {
			verdicts[p] = []error{nil, nil, nil, nil, nil, nil, fs.SkipDir, fs.SkipDir, fs.SkipAll, errStop}[r.IntN(10)]
		}

		delete(verdicts, "/") // Otherwise many walks would end at once.
		inVirtualTime(t, Config{}, clienttest.Scripts{tree(files)}, func(
			_ host.Host, c *Client, _ []*clienttest.FakeMaster,
		) {
			ctx := context.Background()
			var got, want []string
			visit := func(seen *[]string, path string, err error) error {
				if err != nil {
					*seen = append(*seen, path+" failed")
					return nil
				}
				*seen = append(*seen, path)
				return verdicts[path]
			}

			gotErr := c.WalkDir(ctx, "/", func(path string, status *dfs.FileStatus, err error) error {
				if (status == nil) != (err != nil) || (status != nil && string(status.Path) != path) {
					t.Errorf("seed %d: visited %s with %+v and %v", seed, path, status, err)
				}
				return visit(&got, path, err)
			})

			wantErr := fs.WalkDir(c.FS(ctx), ".", func(path string, _ fs.DirEntry, err error) error {
				return visit(&want, "/"+strings.TrimPrefix(path, "."), err)
			})
			if !slices.Equal(got, want) || !errors.Is(gotErr, wantErr) || (gotErr == nil) != (wantErr == nil) {
				t.Errorf("seed %d: visited %v, then %v;\nio/fs %v, then %v", seed, got, gotErr, want, wantErr)
			}
		})
	}
}

// TestWalkFromNothing checks that the WalkFunc receives the error for a missing root, and that its
// return value determines the result of WalkDir.
func TestWalkFromNothing(t *testing.T) {
	inVirtualTime(t, Config{}, clienttest.Scripts{tree(map[string]*pb.FileStatus{"/f": {Path: "/f"}})}, func(
		_ host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		for _, tt := range []struct{ says, want error }{
			{nil, nil}, {fs.SkipDir, nil}, {fs.SkipAll, nil}, {errStop, errStop},
		} {
			visits := 0
			err := c.WalkDir(context.Background(), "/none", func(path string, status *dfs.FileStatus, err error) error {
				visits++
				if path != "/none" || status != nil || !dfs.IsKind(err, dfs.NotFound) {
					t.Errorf("visited %s with %+v, %v", path, status, err)
				}
				return tt.says
			})
			if visits != 1 || !errors.Is(err, tt.want) || (err == nil) != (tt.want == nil) {
				t.Errorf("%v: %d visits, then %v", tt.says, visits, err)
			}
		}

		visits := 0
		if err := c.WalkDir(context.Background(), "/f", func(string, *dfs.FileStatus, error) error {
			visits++
			return fs.SkipDir
		}); err != nil || visits != 1 {
			t.Errorf("WalkDir on a file: %d visits, %v; want 1, nil", visits, err)
		}
	})
}

// TestWalkEndsWithItsContext checks that WalkDir fetches no more pages after cancellation, and
// passes the error to the WalkFunc.
func TestWalkEndsWithItsContext(t *testing.T) {
	files := map[string]*pb.FileStatus{"/": directory("/")}
	for name := range strings.SplitSeq("abcdefgh", "") {
		files["/"+name] = &pb.FileStatus{Path: "/" + name}
	}

	all := tree(files)
	script := func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if err := ctx.Err(); err != nil { // Fail as a real connection would.
			return nil, err
		}
		return all(ctx, b)
	}

	inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(
		h host.Host, c *Client, masters []*clienttest.FakeMaster,
	) {
		ctx, cancel := h.WithCancel(context.Background())
		defer cancel()

		var seen []string
		err := c.WalkDir(ctx, "/", func(path string, _ *dfs.FileStatus, err error) error {
			seen = append(seen, path)
			if path == "/c" {
				cancel()
			}
			return err
		})

		asked := len(masters[0].Requests)
		if !dfs.IsKind(err, dfs.Canceled) || strings.Join(seen, " ") != "/ /a /b /c /d /" || asked > 4 {
			t.Errorf("WalkDir = %v after visiting %v with %d requests; want Canceled after at most 4", err, seen, asked)
		}
	})
}
