//go:build e2e

package gateway_test

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/forebay/forebay/system/testenv"
)

// TestEveryInterfaceReadsEveryOther writes one file through each interface in turn, and reads each
// version through all of them.
func TestEveryInterfaceReadsEveryOther(t *testing.T) {
	f := start(t, 1)
	type way struct {
		write func([]byte)
		read  func() ([]byte, error)
	}
	root := f.newUser("root")
	viaHTTP := func(write string, status int, read string) way {
		return way{
			func(data []byte) { f.expect(f.call(root, write, data), status) },
			func() ([]byte, error) { return []byte(f.call(root, read, nil).body), nil },
		}
	}

	ways := map[string]way{
		"Go": {
			func(data []byte) { f.ok(f.root.WriteFile(f.ctx, "/data/f", data)) },
			func() ([]byte, error) { return f.root.ReadFile(f.ctx, "/data/f") },
		},
		"S3": {
			func(data []byte) {
				f.ok(
					errorOf(root.s3(f.gateway).PutObject(f.ctx,
						&s3.PutObjectInput{Bucket: new(bucket), Key: new("f"), Body: bytes.NewReader(data)})))
			},
			func() ([]byte, error) { return get(f.ctx, root.s3(f.gateway), bucket, "f") },
		},
		"REST":    viaHTTP("PUT /api/v1/files?path=/data/f", 204, "GET /api/v1/files?path=/data/f"),
		"WebHDFS": viaHTTP("PUT /webhdfs/v1/data/f?op=CREATE&overwrite=true", 201, "GET /webhdfs/v1/data/f?op=OPEN"),
	}

	if device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil || device.Close() != nil || os.Geteuid() != 0 {
		t.Log("POSIX is left out: it needs root and /dev/fuse")
	} else {
		mount, err := f.cluster.Mount(f.ctx, "fuse")
		f.ok(err)
		defer mount.Unmount()
		ways["POSIX"] = way{
			func(data []byte) { f.ok(os.WriteFile(mount.Point()+"/data/f", data, 0o644)) },
			func() ([]byte, error) { return os.ReadFile(mount.Point() + "/data/f") },
		}
	}

	seed := byte(0)
	for writer, w := range ways {
		for _, size := range []int{3<<20 + 17, 0, 1000} {
			seed++
			data := random(seed, size)
			w.write(data)
			for reader, r := range ways {
				if got, err := r.read(); err != nil || !bytes.Equal(got, data) {
					t.Errorf("%s wrote %d bytes, and %s read %d others: %v", writer, size, reader, len(got), err)
				}
			}
		}
	}
}

// swap is a conditional put of value, which expects old. An empty old means that the key must not
// exist. With an empty value, it is a read.
type swap struct{ key, old, value string }

// The outcomes of a swap. That of a read is the value.
const (
	won       = "won"
	lost      = "lost"      // the condition did not hold
	contended = "contended" // the gateway gave up, and nothing has changed
	unknown   = "unknown"
)

// objectModel is the specification of one key.
var objectModel = porcupine.Model{
	Partition: func(history []porcupine.Operation) (all [][]porcupine.Operation) {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range history {
			byKey[op.Input.(swap).key] = append(byKey[op.Input.(swap).key], op)
		}
		for _, ops := range byKey {
			all = append(all, ops)
		}
		return all
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		switch in := input.(swap); {
		case in.value == "":
			return output == state, state
		case output == contended:
			return true, state
		case in.old == state:
			return output != lost, in.value
		}
		return output != won, state
	},
}

// TestConditionalPutsHaveOneWinner races conditional puts on two gateways, as the commits of a
// table format do, and kills the leader during some of the races. Porcupine judges the history.
func TestConditionalPutsHaveOneWinner(t *testing.T) {
	f := start(t, 3)
	clients := []*s3.Client{f.alice.s3(f.gateway), f.alice.s3(f.addGateway("g2"))}
	var mu sync.Mutex
	var history []porcupine.Operation
	began := time.Now()
	do := func(c *s3.Client, in swap) (out string) {
		op := porcupine.Operation{Input: in, Call: int64(time.Since(began))}
		if in.value == "" {
			data, err := get(f.ctx, c, bucket, in.key)
			out = string(data)
			if err != nil && codeOf(err) != "NoSuchKey" {
				return unknown
			}
		} else {
			put := &s3.PutObjectInput{
				Bucket: new(bucket), Key: &in.key, Body: strings.NewReader(in.value), IfNoneMatch: new("*"),
			}
			if in.old != "" {
				put.IfNoneMatch = nil
				put.IfMatch = new(fmt.Sprintf(`"%x"`, md5.Sum([]byte(in.old))))
			}

			err := errorOf(c.PutObject(f.ctx, put))
			out = map[string]string{
				"": won, "PreconditionFailed": lost, "ConditionalRequestConflict": contended,
			}[codeOf(err)]
			if out == "" {
				t.Log(err)
				out = unknown
			}
		}

		op.Output = out
		op.Return = int64(time.Since(began))
		if out == unknown {
			op.Return = math.MaxInt64
		}

		mu.Lock()
		defer mu.Unlock()

		history = append(history, op)
		return out
	}

	const rounds, racers = 90, 6
	for round := range rounds {
		key := fmt.Sprint("table/", round/3) // Each key is created once, and replaced twice.
		old := do(clients[0], swap{key: key})
		leader := f.cluster.Leader(f.ctx)
		outcomes := make(chan string, racers)
		var racing sync.WaitGroup
		for i := range racers {
			racing.Go(func() {
				outcomes <- do(clients[i%2], swap{key, old, fmt.Sprint(round, "-", i)})
				do(clients[(i+1)%2], swap{key: key})
			})
		}

		kill := round%10 == 5 && leader != nil
		if kill {
			<-time.After(time.Duration(round/10) * time.Millisecond) // so that the kills hit different steps
			leader.Kill()
		}

		racing.Wait()
		counts := map[string]int{}
		for range racers {
			counts[<-outcomes]++
		}

		if counts[won] > 1 || counts[won]+counts[unknown] == 0 {
			t.Errorf("round %d: %v", round, counts)
		}
		if kill {
			f.ok(leader.Start())
			testenv.UntilWithin(f, time.Minute, "the old leader has caught up", func() bool {
				return f.cluster.CaughtUp(f.ctx, leader)
			})
		}
	}

	if result := porcupine.CheckOperationsTimeout(objectModel, history, time.Minute); result != porcupine.Ok {
		t.Fatalf("the history is %s:\n%+v", result, history)
	}

	t.Logf("%d operations are linearizable", len(history))
	history = append(history,
		porcupine.Operation{Input: swap{"table/0", "", "second"}, Output: won, Return: math.MaxInt64})
	if porcupine.CheckOperations(objectModel, history) {
		t.Error("the model accepts a second winner")
	}
}
