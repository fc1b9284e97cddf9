//go:build integration && e2e && linux

package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// newOnlineMachine returns a machine that can reach huggingface.co, and has no token.
func newOnlineMachine(t *testing.T, uid int) *machine {
	return newMachine(t, uid).with(slices.DeleteFunc(os.Environ(), func(v string) bool {
		return !strings.HasPrefix(v, "HF_HUB_") && !strings.HasPrefix(v, "SSL_CERT_")
	})...)
}

// TestHuggingFaceQuickStart types the README's first example into an ordinary user's shell.
func TestHuggingFaceQuickStart(t *testing.T) {
	m := newOnlineMachine(t, ordinaryUser)
	transcript := codeBlocks(t, "../../README.md", "console")[0]
	transcript = strings.NewReplacer("/tmp/", m.dir+"/", "/home/ana", m.dir).Replace(transcript)

	sh := m.shell(".")
	for _, step := range strings.Split("\n"+transcript, "\n$ ")[1:] {
		line, want, _ := strings.Cut(strings.TrimSpace(step), "\n")
		got := strings.TrimSpace(sh.run(line))
		t.Logf("$ %s\n%s", line, got)
		if variable.ReplaceAllString(got, "N") != variable.ReplaceAllString(want, "N") {
			t.Fatalf("the README has:\n%s", want)
		}
	}
}

// tunnel is an HTTPS proxy that counts the bytes from all servers, including the hub's CDN.
type tunnel struct {
	receivedBytes atomic.Int64
	down          atomic.Bool
}

func (p *tunnel) Write(data []byte) (int, error) {
	p.receivedBytes.Add(int64(len(data)))
	return len(data), nil
}

func (p *tunnel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if p.down.Load() {
		panic(http.ErrAbortHandler)
	}

	server, err := net.Dial("tcp", r.Host)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	defer server.Close()

	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}

	fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		defer client.Close()
		_, _ = io.Copy(client, io.TeeReader(server, p))
	}()
	_, _ = io.Copy(server, client)
}

// generate prints a hash of a model's logits, and the text that it generates.
const generate = `
import hashlib, sys
from transformers import AutoModelForCausalLM, AutoTokenizer

tokenizer = AutoTokenizer.from_pretrained(sys.argv[1])
model = AutoModelForCausalLM.from_pretrained(sys.argv[1])
prompt = tokenizer("A cache is", return_tensors="pt")
logits = model(**prompt).logits.detach().numpy()
text = tokenizer.decode(model.generate(**prompt, max_new_tokens=12, do_sample=False)[0])
print("output:", hashlib.sha256(logits.tobytes()).hexdigest(), repr(text))
`

// TestHuggingFaceTransformers checks that a mounted model computes what a downloaded one does, and
// that only the first load fetches data.
func TestHuggingFaceTransformers(t *testing.T) {
	python := os.Getenv("FOREBAY_TRANSFORMERS")
	if python == "" {
		testenv.Missing(t, "it needs transformers: run make test-huggingface")
	}

	var proxy tunnel
	server := httptest.NewServer(&proxy)
	defer server.Close()

	m := newOnlineMachine(t, root).with("GENERATE="+generate, "OMP_NUM_THREADS=1")
	load := python + ` -c "$GENERATE" `
	_, want, _ := strings.Cut(m.ok(load+"distilbert/distilgpt2", "output:"), "output:")
	want, _, _ = strings.Cut(want, "\n")
	t.Log("from a download:", want)

	const mount = "forebay mount hf://distilbert/distilgpt2 mnt --background"
	const metadataBytes = 64 << 10 // TLS handshakes, the revision and the tree
	m = m.with("HTTPS_PROXY=" + server.URL)
	for _, step := range []struct {
		name, prepare      string
		minBytes, maxBytes int64
		offline            bool
	}{
		{name: "first load", prepare: "mkdir mnt; " + mount, minBytes: 300e6, maxBytes: 380e6},
		{name: "second load", maxBytes: metadataBytes},
		{name: "remount, revalidating", prepare: "umount mnt; " + mount + " --sync 0s", maxBytes: metadataBytes},
		{name: "remount without a network", prepare: "umount mnt; " + mount, offline: true},
	} {
		proxy.down.Store(step.offline)
		m.ok(step.prepare+"\n"+load+"./mnt", want)

		got := proxy.receivedBytes.Swap(0)
		t.Logf("%s: the same output, and %d bytes from the network", step.name, got)
		if !step.offline && (got < step.minBytes || got > step.maxBytes) {
			t.Errorf("want %d to %d bytes", step.minBytes, step.maxBytes)
		}
	}

	m.ok("umount mnt")
	m.awaitNothingLeft()
}
