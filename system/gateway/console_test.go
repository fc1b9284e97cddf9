//go:build integration

package gateway_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs/synthetic"
)

// hostileNames are valid names that break careless pages, each with the text that the console must
// show for it.
var hostileNames = [][2]string{
	{`<img src=x onerror=alert(1)>`, `<img src=x onerror=alert(1)>`},
	{`"'><svg onload=alert(1)>&amp;`, `"'><svg onload=alert(1)>&amp;`},
	{`100% %2F %zz %`, `100% %2F %zz %`},
	{`#token=a?path=b&after=c+d`, `#token=a?path=b&after=c+d`},
	{`*[a]\`, `*[a]\`},
	{`__proto__`, `__proto__`},
	{"two\nlines\r\t\x1b[2J", `two\nlines\r\t\u{1B}[2J`},
	{"invoice\u202efdp.exe\u200b", `invoice\u{202E}fdp.exe\u{200B}`},
	{" two  spaces ", "␣two  spaces␣"},
	{"שלום 数据 🌊", "שלום 数据 🌊"},
	{strings.Repeat("W", dfs.MaxNameBytes), strings.Repeat("W", dfs.MaxNameBytes)},
}

// The data set that the console's cluster reads, which is larger than its cache.
const (
	shards     = 120
	shardBytes = 8 << 20
)

// TestConsole runs testdata/console.test.mjs, which drives Chromium, against three masters under
// load. The script injects faults by calling back into this test.
func TestConsole(t *testing.T) {
	dir := tools(t, "test-web")
	f := startCluster(t, 25*time.Minute, testcluster.Config{
		Masters: 3, Workers: 3, Capacity: "256MiB", Env: []string{"FOREBAY_MASTER_BLOCK_SIZE=4MiB"},
	})
	f.populate()
	var load sync.WaitGroup
	ctx, stop := context.WithCancel(f.ctx)
	defer load.Wait()
	defer stop()
	load.Go(func() { f.train(ctx) })

	const spec = "1000000/flat"
	million, err := synthetic.Open(spec)
	f.ok(err)
	f.ok(admin.For(f.root).Mount(f.ctx,
		admin.Mount{Path: "/million", URI: "synthetic://" + spec, ReadOnly: true, SyncInterval: -1}))

	load.Go(func() { // The script's first tests do not need the import.
		if _, err := f.root.LoadMetadata(ctx, "/million", true); err != nil {
			t.Error(err)
		}
	})

	names := map[int64]string{}
	for _, i := range []int64{0, 100, 200, 777_777, 999_990, 999_999} {
		names[i] = million.File(i).Name
	}

	faults := httptest.NewServer(f.faults())
	defer faults.Close()

	cluster, err := json.Marshal(map[string]any{
		"url": "http://" + f.gateway.REST, "faults": faults.URL, "hostile": hostileNames, "million": names,
		"root": f.newUser("root").token.Secret, "alice": f.alice.token.Secret,
	})
	f.ok(err)
	cmd := exec.CommandContext(f.ctx, "node", "--test-reporter=spec", "testdata/console.test.mjs")
	cmd.Env = append(os.Environ(), "NODE_PATH="+dir+"/web/node_modules", "FOREBAY_CLUSTER="+string(cluster))
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	f.ok(cmd.Run())
}

// populate creates the files, mounts and policies that the script expects.
func (f *fixture) populate() {
	sparse := func(path string, length int64) {
		f.ok(os.MkdirAll(filepath.Dir(path), 0o755))
		f.ok(os.WriteFile(path, nil, 0o644))
		f.ok(os.Truncate(path, length))
	}

	store := f.TempDir()
	for i := range shards {
		sparse(fmt.Sprintf("%s/imagenet/train-%05d.tar", store, i), shardBytes)
	}

	for name, files := range map[string]int{"coco": 5, "librispeech": 40, "wikipedia": 12} {
		for i := range files {
			sparse(fmt.Sprintf("%s/%s/part-%05d.parquet", store, name, i), 3<<20)
		}
	}

	sparse(store+"/embeddings.npy", 18<<20)
	sparse(store+"/labels.csv", 1_300_000)
	sparse(store+"/manifest.json", 48_000)
	sparse(store+"/tokenizer.model", 500_000)
	operator := admin.For(f.root)
	f.ok(operator.Mount(f.ctx,
		admin.Mount{Path: "/datasets", URI: store, ReadOnly: true, Shared: true, SyncInterval: time.Hour}))
	_, err := f.root.LoadMetadata(f.ctx, "/datasets", true)
	f.ok(err)

	for _, name := range hostileNames {
		f.ok(f.root.WriteFile(f.ctx, "/data/hostile/"+name[0]+"/"+name[0], []byte("x"), client.WithParents()))
	}

	f.ok(f.root.WriteFile(f.ctx, "/data/weights.bin", random(2, 18<<20), client.WithWriteType(dfs.WriteThrough)))
	f.ok(f.root.Mkdir(f.ctx, "/data/empty"))
	f.ok(f.root.Mkdir(f.ctx, "/data/private", client.WithMode(0o700)))
	f.ok(f.root.Symlink(f.ctx, "../datasets/coco", "/data/link"))
	f.ok(f.root.WriteFile(f.ctx, "/data/public/page.html", []byte("<script>window.ran = true</script>"),
		client.WithParents()))
	f.ok(f.root.WriteFile(f.ctx, "/data/public/script.js", []byte("window.ran = true")))
	f.ok(f.store.AddPublic(f.ctx, "/data/public"))

	f.ok(f.root.WriteFile(f.ctx, "/data/set/train/removed.bin", random(3, 5000), client.WithParents()))
	f.ok(errorOf(operator.CreateSnapshot(f.ctx, "/data/set", "v1", admin.SnapshotOptions{Copy: true})))
	f.ok(f.root.Remove(f.ctx, "/data/set/train/removed.bin", client.RemoveOptions{}))

	for _, p := range []*proto.Policy{
		{Name: "models", Pattern: "/models", Pin: new(true), Replicas: new(int32(2))},
		{Name: "logs", Pattern: "/logs/*/<b>.gz", LargerBytes: 1 << 30, Free: new(true)},
		{Name: "scratch", Pattern: "/scratch", OlderNs: int64(48 * time.Hour), Expire: new(true)},
	} {
		_, err := operator.PutPolicy(f.ctx, p, "")
		f.ok(err)
	}
}

// train reads shards, some more often than others, and writes checkpoints until ctx ends. It
// ignores errors, which the faults cause.
func (f *fixture) train(ctx context.Context) {
	popular := rand.NewZipf(rand.New(rand.NewPCG(1, 1)), 1.3, 3, shards-1)
	checkpoint := random(1, 4<<20)
	tick := time.Tick(200 * time.Millisecond)
	for step := 0; ; step++ {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}

		shard := fmt.Sprintf("/datasets/imagenet/train-%05d.tar", popular.Uint64())
		if file, err := f.root.Open(ctx, shard); err == nil {
			_, _ = file.WriteTo(io.Discard)
			_ = file.Close()
		}
		if step%100 >= 85 {
			_ = f.root.WriteFile(ctx, fmt.Sprintf("/checkpoints/rank-%d.pt", step%4), checkpoint,
				client.WithParents(), client.WithOverwrite())
		}
	}
}

// faults returns the handler through which the script changes the cluster. It responds with the
// name of the node that it has killed or paused, if any.
func (f *fixture) faults() http.Handler {
	errNoLeader := errors.New("there is no leader")
	var mu sync.Mutex
	var killed []*testcluster.Node
	kill := func(w io.Writer, n *testcluster.Node) error {
		if n == nil {
			return errNoLeader
		}
		n.Kill()
		killed = append(killed, n)
		_, err := io.WriteString(w, n.Name)
		return err
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()

		var err error
		switch r.URL.Path {
		case "/kill-leader":
			err = kill(w, f.cluster.Leader(f.ctx))
		case "/pause-leader":
			if n := f.cluster.Leader(f.ctx); n != nil {
				n.Pause()
				_, err = io.WriteString(w, n.Name)
			} else {
				err = errNoLeader
			}
		case "/kill-gateway":
			err = kill(w, f.gateway.Node)
		case "/restart":
			for ; len(killed) > 0 && err == nil; killed = killed[1:] {
				err = killed[0].Start()
			}
		case "/revoke-alice":
			err = f.store.Revoke(f.ctx, auth.Token, f.alice.token.ID)
		default:
			err = fmt.Errorf("there is no fault %s", r.URL.Path)
		}

		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
}
