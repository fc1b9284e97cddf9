//go:build e2e

package fuse

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// registerModel models a file as a register that holds its whole content. Closing a writer, or
// renaming another file over it, sets the register. A nil input is a read.
var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		if input == nil {
			return state == output, state
		}
		return true, input
	},
	DescribeOperation: func(input, output any) string {
		if input == nil {
			return fmt.Sprintf("read %.8q, %d bytes", output, len(output.(string)))
		}
		return fmt.Sprintf("write %.8q, %d bytes", input, len(input.(string)))
	},
}

// TestHistoryOfTwoMounts checks that concurrent reads, in-place writes and renames on two mounts
// are linearizable, also across leader changes.
func TestHistoryOfTwoMounts(t *testing.T) {
	t.Run("one leader", func(t *testing.T) {
		c, _ := clusterOf(t, 1, 2)
		checkHistory(t, c, 60, func() {})
	})

	t.Run("many leaders", func(t *testing.T) {
		c, masters := clusterOf(t, 3, 2)
		due := make(chan struct{}, 1)
		transfers := 0

		var changes sync.WaitGroup
		changes.Go(func() {
			for range due {
				transfers += transferLeadership(t, masters)
			}
		})

		// Progress sets the pace. At fixed intervals, a slow machine would finish almost nothing
		// between two transfers.
		const operationsPerTerm = 12
		var operations atomic.Int64
		checkHistory(t, c, 120, func() {
			if operations.Add(1)%operationsPerTerm == 0 {
				due <- struct{}{}
			}
		})

		close(due)
		changes.Wait()
		if transfers < 10 {
			t.Errorf("only %d leadership transfers succeeded", transfers)
		}
		t.Logf("%d transfers", transfers)
	})
}

// transferLeadership asks the leader to step down. It returns 1, or 0 if there is no leader.
func transferLeadership(t *testing.T, masters []string) (n int) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()

	for _, address := range masters {
		conn, err := host.NewReal().Dial(address)
		if err != nil {
			t.Error(err)
			return n
		}

		change := &pb.ChangeMembershipRequest{Change: &pb.ChangeMembershipRequest_Transfer{Transfer: "any"}}
		if _, err := pb.NewAdminClient(conn).ChangeMembership(ctx, change); err == nil {
			n++
		}

		_ = conn.Close()
		if n > 0 {
			break
		}
	}
	return n
}

// checkHistory runs concurrent writers and readers on two mounts and checks their history. It
// calls finished after each operation.
func checkHistory(t *testing.T, c []*client.Client, steps int, finished func()) {
	const files = 4 // also the number of goroutines
	roots := []string{mount(t, c[0], Options{}), mount(t, c[1], Options{})}
	var mu sync.Mutex
	histories := make([][]porcupine.Operation, files)
	var refused int
	begin := time.Now()

	// do runs f and adds the operation to the history of file i.
	do := func(i, program int, input any, f func() (any, error)) {
		call := time.Since(begin).Nanoseconds()
		output, err := f()
		end := time.Since(begin).Nanoseconds()
		finished()

		mu.Lock()
		defer mu.Unlock()

		switch {
		case err == nil:
			histories[i] = append(histories[i],
				porcupine.Operation{ClientId: program, Input: input, Call: call, Output: output, Return: end})
		case errors.Is(err, syscall.ESTALE):
			refused++ // the file was replaced, so this write had no effect
		case errors.Is(err, syscall.EBUSY) && input != nil:
			// A leader change interrupted the write. The mount retries it, so its outcome is
			// unknown.
			histories[i] = append(histories[i],
				porcupine.Operation{ClientId: program, Input: input, Call: call, Return: math.MaxInt64})
		default:
			t.Errorf("file %d: %v", i, err)
		}
	}

	for i := range files {
		writeFile(t, filepath.Join(roots[0], fmt.Sprint("f", i)), "")
	}

	var all sync.WaitGroup
	for program := range files {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(program), 5))
			side := program % 2
			for step := range steps {
				i := rng.IntN(files)
				path := filepath.Join(roots[side], fmt.Sprint("f", i))
				text := strings.Repeat(fmt.Sprintf("%d.%d ", program, step), 1+rng.IntN(30_000))
				switch {
				case i == program:
					f, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC, 0)
					if err == nil {
						_, err = f.WriteString(text)
					}
					if errors.Is(err, syscall.ESTALE) {
						continue // replaced more than once while it was being opened
					}
					if err != nil {
						t.Errorf("write %s: %v", path, err)
						return
					}
					do(i, program, text, func() (any, error) { return nil, f.Close() })
				case i%2 == side: // Skip: another goroutine writes this file in place through the same mount.
				case rng.IntN(4) == 0:
					fresh := fmt.Sprint(path, ".", program)
					writeFile(t, fresh, text)
					do(i, program, text, func() (any, error) { return nil, os.Rename(fresh, path) })
				default:
					do(i, program, nil, func() (any, error) { b, err := os.ReadFile(path); return string(b), err })
				}
			}
		})
	}

	all.Wait()
	for i, h := range histories {
		h = slices.DeleteFunc(h, func(read porcupine.Operation) bool {
			return read.Input == nil && !isWhole(read, h) && overlapsWrite(read, h, i)
		})
		if result, _ := porcupine.CheckOperationsVerbose(registerModel, h, time.Minute); result != porcupine.Ok {
			t.Errorf("file %d: %v", i, result)
			for _, op := range h {
				t.Logf("%8.3f to %8.3f ms, program %d: %s", float64(op.Call)/1e6, float64(op.Return)/1e6, op.ClientId,
					registerModel.DescribeOperation(op.Input, op.Output))
			}
		}
	}
	t.Logf("%d writes were refused", refused)
}

// isWhole reports whether a read returned exactly the content of one write in h, or the initial
// empty content.
func isWhole(read porcupine.Operation, h []porcupine.Operation) bool {
	return read.Output == "" || slices.ContainsFunc(h, func(op porcupine.Operation) bool {
		return op.Input == read.Output
	})
}

// overlapsWrite reports whether the file was written in place during the read. No file system makes
// such a read atomic.
func overlapsWrite(read porcupine.Operation, h []porcupine.Operation, writer int) bool {
	return slices.ContainsFunc(h, func(op porcupine.Operation) bool {
		return op.Input != nil && op.ClientId == writer && op.Call < read.Return && read.Call < op.Return
	})
}
