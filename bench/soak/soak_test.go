package soak

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"
)

// TestTrends checks that sustained growth fails, and that use which levels off does not.
func TestTrends(t *testing.T) {
	for _, tt := range []struct {
		name, resource string
		use            func(minute float64) float64
		grows          bool
	}{
		{"constant", Memory, func(float64) float64 { return 100 }, false},
		{"warm-up", Memory, func(m float64) float64 { return 10 * min(m, 15) }, false},
		{"one step", Disk, func(m float64) float64 { return 64 + 64*float64(min(1, int(m)/32)) }, false},
		{"sawtooth", Disk, func(m float64) float64 { return 64 + 30*float64(int(m)%4) }, false},
		{"steady leak", Memory, func(m float64) float64 { return 100 + m/2 }, true},
		{"slow leak", Heap, func(m float64) float64 { return 15 + m/8 }, true},
		{"late leak", Disk, func(m float64) float64 { return 100 + 5*max(0, m-45) }, true},
		{"one for each third minute", Descriptors, func(m float64) float64 { return 20 + m/3 }, true},
	} {
		var all []Sample
		for i := range samples {
			elapsed := time.Duration(i+1) * time.Hour / samples
			all = append(all, Sample{elapsed, tt.resource, "master", tt.use(elapsed.Minutes())})
		}
		r := &run{Config: Config{Duration: time.Hour}, report: Report{Samples: all}}
		if err := r.judgeResources(); (err != nil) != tt.grows {
			t.Errorf("%s: %v, want an error: %v", tt.name, err, tt.grows)
		}
	}
}

// TestUse checks that leaked descriptors and memory are measured, and that an exit is an error.
func TestUse(t *testing.T) {
	debug.FreeOSMemory() // Otherwise the leak could reuse pages that are already resident.
	self := process{name: "test", pid: os.Getpid()}
	memory, descriptors, err := self.use()
	for range 20 {
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
	}

	leak := strings.Repeat("x", 64<<20)
	moreMemory, moreDescriptors, err2 := self.use()
	if err := errors.Join(err, err2); err != nil || moreMemory-memory < float64(len(leak))/2e6 ||
		moreDescriptors-descriptors < 20 || leak[len(leak)-1] != 'x' {
		t.Errorf("from %v MB and %v descriptors to %v and %v: %v",
			memory, descriptors, moreMemory, moreDescriptors, err)
	}

	if _, _, err := (process{name: "exited", pid: math.MaxInt32}).use(); err == nil {
		t.Error("a process that has exited was measured")
	}
}

// TestWriterFindsBugs runs a writer on a local directory, through interfaces with planted bugs.
func TestWriterFindsBugs(t *testing.T) {
	errLost := errors.New("the reply was lost")
	type write = func(context.Context, string, []byte) error
	onWrite := func(bug func(context.Context, write, string, []byte) error) func(*access, string) {
		return func(a *access, _ string) {
			correct := a.write
			a.write = func(ctx context.Context, path string, data []byte) error { return bug(ctx, correct, path, data) }
		}
	}

	for _, tt := range []struct {
		name  string
		plant func(a *access, dir string)
		want  string // in the error; empty if the behavior is correct
	}{
		{"no bug", func(*access, string) {}, ""},
		{"unknown outcomes", onWrite(func(ctx context.Context, w write, path string, data []byte) error {
			if len(data)%2 == 0 {
				return errLost
			}
			return errors.Join(w(ctx, path, data), errLost)
		}), ""},
		{"lost write", onWrite(func(context.Context, write, string, []byte) error { return nil }), "through good"},
		{"flipped bit", onWrite(func(ctx context.Context, w write, path string, data []byte) error {
			if len(data) > 8 {
				data[len(data)-1] ^= 1
			}
			return w(ctx, path, data)
		}), "corrupted data"},
		{"torn write", onWrite(func(ctx context.Context, w write, path string, data []byte) error {
			return errors.Join(w(ctx, path, data[:len(data)/2]), errLost)
		}), "after a failed write"},
		{"lost removal", func(a *access, _ string) {
			a.remove = func(context.Context, string) error { return nil }
		}, "want no file"},
		{"rename that loses the file", func(a *access, _ string) {
			a.rename = func(ctx context.Context, source, _ string) error {
				return errors.Join(a.remove(ctx, source), errLost)
			}
		}, "after a failed rename"},
		{"not persisted", func(_ *access, dir string) { _ = os.Remove(filepath.Join(dir, "under")) }, "under store"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			files := filepath.Join(dir, "files")
			if err := errors.Join(os.MkdirAll(filepath.Join(files, bucket, "0"), 0o755),
				os.Symlink(files, filepath.Join(dir, "under"))); err != nil {
				t.Fatal(err)
			}

			good, bad := fuseAccess(files), fuseAccess(files)
			good.name, bad.name, bad.partialWrites = "good", "bad", false
			good.copy = func(ctx context.Context, source, target string) error {
				data, err := good.read(ctx, source)
				return errors.Join(err, good.write(ctx, target, data))
			}
			tt.plant(bad, dir)
			w := newWriter(&run{
				Config: Config{Files: 4 * minWriters, Seed: 1, Out: io.Discard}, dir: dir,
				report: Report{Interfaces: map[string]Counts{}},
			}, 0, []*access{good, bad})
			w.sampleStore = true

			// The directory needs no time to recover, so every check gets one attempt.
			ctx, cancel := context.WithCancel(t.Context())
			cancel()

			var err error
			for i := 0; i < 200 && err == nil; i++ {
				err = w.step(ctx)
			}

			if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

// TestLaterDamageIsFound damages a file after its write was verified. A concurrent reader, the next
// change and the final check must each report that.
func TestLaterDamageIsFound(t *testing.T) {
	for name, damage := range map[string]func(path string) error{
		"removed":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 50) },
		"replaced":  func(path string) error { return os.WriteFile(path, version{3, 100}.content(), 0o644) },
	} {
		ctx := t.Context()
		dir := t.TempDir()
		local := fuseAccess(dir)
		w := newWriter(&run{report: Report{Interfaces: map[string]Counts{}}}, 0, []*access{local})
		w.cacheOnly = true
		w.files = []*file{{path: "/f", holds: version{1, 100}}}

		err := errors.Join(local.write(ctx, "/f", w.files[0].holds.content()), w.verifyAll(ctx), damage(dir+"/f"))
		if err != nil {
			t.Fatal(err)
		}

		for check, err := range map[string]error{
			"a reader":        w.verifyAny(ctx, w.files),
			"the next change": w.apply(ctx, change{files: w.files}),
			"the final check": w.verifyAll(ctx),
		} {
			if err == nil {
				t.Errorf("%s did not notice that the file was %s", check, name)
			}
		}
	}
}

// TestIdleInterfaceFails checks that a run cannot pass by acknowledging nothing or very little.
func TestIdleInterfaceFails(t *testing.T) {
	for counts, passes := range map[Counts]bool{
		{Reads: 100}: false, {Changes: 10, Failed: 10}: false, {Changes: 100, Failed: 1}: true,
	} {
		r := &run{report: Report{Interfaces: map[string]Counts{"S3": counts}}}
		if err := r.judgeInterfaces([]*access{{name: "S3"}}); (err == nil) != passes {
			t.Errorf("%+v: %v", counts, err)
		}
	}
}
