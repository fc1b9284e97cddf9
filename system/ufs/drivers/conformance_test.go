//go:build integration

package drivers_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/storeserver"
)

// table holds the outcome of each case for each driver.
type table struct {
	rows, columns, notes []string
	cells                map[[2]string]string
}

func (b *table) set(row, column, outcome, note string) {
	for list, name := range map[*[]string]string{&b.rows: row, &b.columns: column, &b.notes: note} {
		if name != "" && !slices.Contains(*list, name) {
			*list = append(*list, name)
		}
	}
	b.cells[[2]string{row, column}] = outcome
	if note != "" {
		b.cells[[2]string{row, column}] += fmt.Sprintf(" [%d]", slices.Index(b.notes, note)+1)
	}
}

// run runs test as a subtest, and records its outcome in the row that name has before any hyphen.
func (b *table) run(t *testing.T, name string, s *server, note string, test func(*testing.T)) {
	row, _, _ := strings.Cut(name, "-")
	t.Run(name, func(t *testing.T) {
		defer func() {
			if t.Skipped() {
				b.set(row, s.Name, "SKIPPED", note)
			} else {
				b.set(row, s.Name, map[bool]string{false: "ok", true: "FAILED"}[t.Failed()], note)
			}
		}()
		test(t)
	})
}

func (b *table) print() {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\ncase\t"+strings.Join(b.columns, "\t"))

	for _, row := range b.rows {
		fmt.Fprint(w, row)
		for _, column := range b.columns {
			fmt.Fprint(w, "\t", cmp.Or(b.cells[[2]string{row, column}], "-"))
		}
		fmt.Fprintln(w)
	}

	_ = w.Flush()
	for i, note := range b.notes {
		fmt.Printf("[%d] %s\n", i+1, note)
	}
}

// TestServers tests every driver for a remote store against a server, and prints a table of the
// outcomes.
func TestServers(t *testing.T) {
	if os.Getenv(storeserver.InstalledEnv) == "" {
		testenv.Missing(t, "it needs a server for each driver: run make test-ufs")
	}

	b, servers := &table{cells: map[[2]string]string{}}, map[string]*server{}
	defer b.print()

	specific := map[string]func(*testing.T, *table, *server){
		"hdfs": testHDFS, "swift": testSwift, "s3": testS3, "az": testAzure, "gs": testGCS,
	}
	for _, scheme := range storeserver.Schemes {
		if only := os.Getenv("FOREBAY_ONLY_STORES"); only != "" && !slices.Contains(strings.Split(only, ","), scheme) {
			b.set("Server", scheme, "not run", "FOREBAY_ONLY_STORES excludes it")
			continue
		}

		s, err := start(t, storeserver.Config{Scheme: scheme})
		must(t, err)
		servers[scheme] = s

		t.Run(scheme, func(t *testing.T) {
			t.Run("Conformance", func(t *testing.T) { testConformance(t, b, s) })
			b.run(t, "OpenErrors", s, "", func(t *testing.T) { testOpenErrors(t, s) })
			b.run(t, "Outage", s, "outage: "+s.OutageKind, func(t *testing.T) { testOutage(t, s) })
			specific[scheme](t, b, s)
		})
	}
	t.Run("Cluster", func(t *testing.T) { testCluster(t, b, servers) })
}

func testConformance(t *testing.T, b *table, s *server) {
	o := ufstest.OptionsFor(s.open(t, s.Root, nil))
	o.Model = func() ufs.Store { return mem.New(host.NewReal()) }
	o.LoseReply = s.Proxy.LoseReply

	if strings.HasPrefix(s.Root, "swift:") { // It writes an object first, and then updates the listing.
		o.ListingLag = 5 * time.Second
	}

	if o.NoAttributes && !strings.HasPrefix(s.Root, "s3:") {
		// MinIO refuses such keys; see TestForeignKeys in package s3.
		o.PutKey = func(ctx context.Context, store ufs.Store, key, content string) error {
			bucket, prefix := objectstore.BucketOf(store)
			_, err := bucket.Put(ctx, prefix+key, &objectstore.Body{Data: []byte(content)}, ufs.Condition{})
			return err
		}
	}

	for r := range ufstest.Check(t.Context(), func(string) (ufs.Store, error) {
		return drivers.Open(t.Context(), host.NewReal(), s.newURI(t), s.Options)
	}, o) {
		switch {
		case len(r.Failures) > 0:
			t.Errorf("%s:\n%s", r.Case, strings.Join(r.Failures, "\n"))
			b.set(r.Case, s.Name, "FAILED", "")
		case r.NotApplicable != "":
			b.set(r.Case, s.Name, "n/a", r.NotApplicable)
		default:
			b.set(r.Case, s.Name, "ok", "")
		}
	}
}

// refuses checks that opening a store fails with the given kind, and with a message of one line
// that has the word and no secret.
func (s *server) refuses(t *testing.T, uri string, others map[string]string, kind dfs.Kind, word string) {
	t.Helper()
	_, err := drivers.Open(t.Context(), host.NewReal(), uri, s.with(others))
	if text := fmt.Sprint(err); !dfs.IsKind(err, kind) || !strings.Contains(text, word) ||
		strings.Contains(text, "\n") ||
		strings.Contains(text, storeserver.AzuriteKey) || strings.Contains(text, "sig=") {
		t.Errorf("%s with %v: %v, want %v with %q", uri, others, err, kind, word)
	}
}

func testOpenErrors(t *testing.T, s *server) {
	if s.WrongSecret != nil {
		s.refuses(t, s.Root, s.WrongSecret, dfs.PermissionDenied, "")
	}

	if strings.HasPrefix(s.Root, "hdfs:") {
		s.refuses(t, s.Root+"/missing", nil, dfs.NotFound, "create the directory")
	} else {
		s.refuses(t, s.Root+"-missing", nil, dfs.NotFound, "create the bucket")
	}

	s.refuses(t, s.Root, map[string]string{"pasword": "x"}, dfs.InvalidArgument, "no such option")
	s.Proxy.SetDown(true)
	defer s.Proxy.SetDown(false)
	s.refuses(t, s.Root, nil, dfs.Unavailable, "is it running")
}

// testOutage writes, renames and reads files of several sizes during an outage. Any of that may
// fail, but no read may return a wrong byte, and every acknowledged file must be there in the end.
func testOutage(t *testing.T, s *server) {
	store := ufs.Retry(host.NewReal(), s.open(t, s.newURI(t), nil), ufs.RetryOptions{})
	ctx := t.Context()
	content := func(name string, n int) []byte {
		size := []int{1000, 300_000, 18 << 20}[n%3]
		return bytes.Repeat([]byte(name), size/len(name))
	}

	read := func(name string, want []byte) error {
		r, err := store.Open(ctx, name, 0, 1<<30)
		if err != nil {
			return err
		}
		defer r.Close()
		got, err := io.ReadAll(r)
		if !bytes.HasPrefix(want, got) || (err == nil && len(got) != len(want)) {
			t.Errorf("%s: %d bytes of %d, or wrong ones: %v", name, len(got), len(want), err)
		}
		return err
	}

	var acknowledged sync.Map
	var written, failed atomic.Int64
	var stop atomic.Bool
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop.Store(true)

	for i := range 3 {
		writers.Go(func() {
			for n := i; !stop.Load(); n += 3 {
				name := fmt.Sprint("file-", n)
				w, err := store.Create(ctx, name+".new", ufs.CreateOptions{})
				if err == nil {
					if _, err = w.Write(content(name, n)); err == nil {
						_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644, If: ufs.Condition{Absent: true}})
					}
					w.Abort()
				}

				if err == nil {
					acknowledged.Store(name, n)
					_ = store.Rename(ctx, name+".new", name, ufs.RenameOptions{NoReplace: true})
					err = read(name, content(name, n))
				}

				written.Add(1)
				if err != nil {
					failed.Add(1)
					time.Sleep(50 * time.Millisecond) // Do not spin during the outage.
				}
			}
		})
	}

	for range 2 {
		before := written.Load() - failed.Load()
		testenv.UntilWithin(t, 3*time.Minute, "files are written", func() bool {
			return written.Load()-failed.Load() > before+20
		})
		must(t, s.Outage(ctx))
	}

	before := written.Load() - failed.Load()
	testenv.UntilWithin(t, 3*time.Minute, "writes succeed again", func() bool {
		return written.Load()-failed.Load() > before+20
	})
	stop.Store(true)
	writers.Wait()

	for key, value := range acknowledged.Range {
		name := key.(string)
		want := content(name, value.(int))
		if err := read(name, want); err != nil && (!dfs.IsKind(err, dfs.NotFound) || read(name+".new", want) != nil) {
			t.Errorf("the acknowledged file %s: %v", name, err)
		}
	}
	t.Logf("%d of %d attempts failed", failed.Load(), written.Load())
}
