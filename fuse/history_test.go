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
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// file is a file as close-to-open has it: a register whose value is its whole content. It changes when a writer closes it, or another file is
// renamed over it, and who opens it reads what is there. input is the content that was written; nil: it was read.
var file = porcupine.Model{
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

// TestHistoryOfTwoMounts: programs of two mounts share files at the same time. Each writes one where it lies, and reads those of the other mount's
// programs or puts whole new files in their places. There is an order of all that explains every read, and goes with the clock: no read is old
// or torn. (Programs of one mount see each other's bytes at once, as on a local disk.) That holds while leadership goes from master to master, too.
func TestHistoryOfTwoMounts(t *testing.T) {
	t.Run("one leader", func(t *testing.T) {
		c, _ := clusterOf(t, 1, 2)
		history(t, c, 60)
	})
	t.Run("many leaders", func(t *testing.T) {
		c, masters := clusterOf(t, 3, 2)
		done := make(chan struct{})
		var changes sync.WaitGroup
		changes.Go(func() {
			for n := 0; ; n += anotherLeader(t, masters) {
				select {
				case <-done:
					t.Logf("%d times another master came to lead", n)
					return
				case <-time.After(300 * time.Millisecond):
				}
			}
		})
		history(t, c, 120)
		close(done)
		changes.Wait()
	})
}

// anotherLeader has the leader hand over, and tells how many did: one, or none when there is none now.
func anotherLeader(t *testing.T, masters []string) (n int) {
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

// history runs programs on a mount for each client, and judges what they saw.
func history(t *testing.T, c []*client.Client, steps int) {
	const files = 4 // and as many programs
	roots := []string{mount(t, c[0], Options{}), mount(t, c[1], Options{})}
	var mu sync.Mutex
	histories := make([][]porcupine.Operation, files)
	var refused int
	begin := time.Now()
	// do is one operation, which counts from now on and until f returns.
	do := func(i, program int, input any, f func() (any, error)) {
		call := time.Since(begin).Nanoseconds()
		output, err := f()
		end := time.Since(begin).Nanoseconds()
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			histories[i] = append(histories[i], porcupine.Operation{ClientId: program, Input: input, Call: call, Output: output, Return: end})
		case errors.Is(err, syscall.ESTALE):
			refused++ // another file has the name: this one's content went nowhere, and its writer knows
		case errors.Is(err, syscall.EBUSY) && input != nil:
			// A leader came between the two steps of a write, and the next one found another file's content there. The mount tries once more.
			histories[i] = append(histories[i], porcupine.Operation{ClientId: program, Input: input, Call: call, Return: math.MaxInt64})
		default:
			t.Errorf("file %d: %v", i, err)
		}
	}
	for i := range files {
		put(t, filepath.Join(roots[0], fmt.Sprint("f", i)), "")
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
				case i%2 == side: // its neighbour's
				case rng.IntN(4) == 0:
					fresh := fmt.Sprint(path, ".", program)
					put(t, fresh, text)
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
			return read.Input == nil && !whole(read, h) && overtaken(read, h, i)
		})
		if result, _ := porcupine.CheckOperationsVerbose(file, h, time.Minute); result != porcupine.Ok {
			t.Errorf("file %d: %v", i, result)
			for _, op := range h {
				t.Logf("%8.3f to %8.3f ms, program %d: %s", float64(op.Call)/1e6, float64(op.Return)/1e6, op.ClientId, file.DescribeOperation(op.Input, op.Output))
			}
		}
	}
	t.Logf("%d writes were refused", refused)
}

// whole tells whether a read gave what somebody wrote.
func whole(read porcupine.Operation, h []porcupine.Operation) bool {
	return read.Output == "" || slices.ContainsFunc(h, func(op porcupine.Operation) bool { return op.Input == read.Output })
}

// overtaken tells whether the file was written where it lies while it was read: no file system keeps a reader's bytes together then.
func overtaken(read porcupine.Operation, h []porcupine.Operation, writer int) bool {
	return slices.ContainsFunc(h, func(op porcupine.Operation) bool {
		return op.Input != nil && op.ClientId == writer && op.Call < read.Return && read.Call < op.Return
	})
}
