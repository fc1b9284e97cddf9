package admincmd

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/version"
)

const collectHelp = `Write a support bundle to attach to a bug report. It is a .tar.gz file with the cluster's report,
doctor's findings, the Raft membership, recent throughput and the under-store mounts. For each
master and worker it has the configuration, the metrics, the last 1,000 log lines and the
goroutines. It has no file contents.

Passwords, keys and tokens are masked. Host names, user names and paths are not, so read the
bundle before you publish it.

The command also works on a cluster that is partly down. Whatever it cannot get is listed in
errors.txt, and the exit code is then 1. At least one master must respond.`

// Limits of a support bundle's requests.
const (
	collectTimeout  = 10 * time.Second // for each request, unless --timeout is given
	collectParallel = 16
)

func collectCommand(
	con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host,
) *cobra.Command {
	var maxWorkers int
	cmd := &cobra.Command{
		Use: "collect [FILE]", Short: "Write a support bundle, with secrets masked", Args: cobra.MaximumNArgs(1),
		Long: collectHelp, Example: "  forebay admin collect\n  forebay admin collect /tmp/bundle.tar.gz --workers 500",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, args []string) error {
			const op = "write support bundle"
			if maxWorkers < 0 {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--workers", "want at least 0")
			}

			b := &bundle{conf: conf, dialer: dialer, h: h, masters: m, created: h.Now()}
			b.dir = "forebay-support-" + b.created.UTC().Format("20060102-150405")
			name := append(args, b.dir+".tar.gz")[0]
			if name == "-" {
				return dfs.Errorf(dfs.InvalidArgument, op, name, "it cannot be written to standard output: name a file")
			}

			file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
			if errors.Is(err, os.ErrExist) {
				return dfs.Errorf(dfs.AlreadyExists, op, name, "remove the file, or choose another name")
			} else if err != nil {
				return fmt.Errorf("%s: %w", op, err)
			}

			compressed := gzip.NewWriter(file)
			b.archive = tar.NewWriter(compressed)
			err = b.collect(ctx, maxWorkers)
			if err = cmp.Or(err, b.writeErr, b.archive.Close(), compressed.Close(), file.Close()); err != nil {
				_ = os.Remove(name) // Report the first error.
				return dfs.Wrap(err, op, name)
			}

			if con.AsJSON() {
				err = con.PrintJSON(map[string]any{"file": name, "problems": append([]string{}, b.problems...)})
			} else {
				con.Printf("wrote %s\n", console.Escape(name))
			}
			return reportIncomplete(con, err, b.problems)
		}),
	}

	cmd.Flags().IntVar(&maxWorkers, "workers", 100, "include at most this `number` of workers, unhealthy ones first")
	return cmd
}

// bundle is a support bundle that is being written.
type bundle struct {
	conf    *settings.Loader
	dialer  *connection.Dialer
	h       host.Host
	masters *admin.Masters
	created time.Time
	dir     string // the archive's top-level directory

	mu       sync.Mutex
	archive  *tar.Writer
	writeErr error
	problems []string
}

// collect adds all files to the bundle. It fails only if no master responds, or if ctx ends.
func (b *bundle) collect(ctx context.Context, maxWorkers int) error {
	m := b.masters
	report, err := within(ctx, b, m.Report)
	if err != nil {
		return err
	}

	b.addJSON("report.json", report, nil)
	b.addJSON("client.json", map[string]any{
		"version": version.Version, "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
		"settings": b.conf.Loaded.Settings(),
	}, nil)

	tasks := []func(){
		func() { v, err := within(ctx, b, m.Doctor); b.addJSON("doctor.json", v, err) },
		func() { v, err := within(ctx, b, m.Membership); b.addJSON("membership.json", v, err) },
		func() { v, err := within(ctx, b, m.Activity); b.addJSON("activity.json", v, err) },
		func() { v, err := within(ctx, b, b.mounts); b.addJSON("mounts.json", v, err) },
	}

	for _, address := range m.Addresses() {
		tasks = append(tasks, func() { b.addServer(ctx, "masters", address, m.Diagnostics) })
	}

	for _, address := range workersToCollect(report.Workers, maxWorkers) {
		tasks = append(tasks, func() { b.addServer(ctx, "workers", address, m.WorkerDiagnostics) })
	}

	var running sync.WaitGroup
	slots := make(chan struct{}, collectParallel)
	for _, task := range tasks {
		slots <- struct{}{}
		running.Go(func() { task(); <-slots })
	}

	running.Wait()
	slices.Sort(b.problems)
	if len(b.problems) > 0 {
		b.add("errors.txt", []byte(strings.Join(b.problems, "\n")+"\n"))
	}
	return ctx.Err()
}

// within calls get with the timeout of one request.
func within[T any](ctx context.Context, b *bundle, get func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(b.conf.Flags.Timeout, collectTimeout))
	defer cancel()
	return get(ctx)
}

func (b *bundle) mounts(ctx context.Context) ([]admin.Mount, error) {
	c, err := b.dialer.Connect()
	if err != nil {
		return nil, err
	}
	return admin.For(c).Mounts(ctx)
}

// workersToCollect returns the addresses of at most limit workers, unhealthy ones first.
func workersToCollect(workers []admin.WorkerReport, limit int) []string {
	var healthy, others []string
	for _, w := range workers {
		switch w.State {
		case admin.WorkerLive:
			healthy = append(healthy, w.Address)
		case admin.WorkerStopped: // It was stopped on purpose.
		default:
			others = append(others, w.Address)
		}
	}

	all := append(others, healthy...)
	return all[:min(len(all), limit)]
}

// unsafeInName matches what must not appear in a file name that is made from an address.
var unsafeInName = regexp.MustCompile(`[^\w.-]|\.\.`)

func (b *bundle) addServer(
	ctx context.Context, dir, address string, get func(context.Context, string) (admin.Diagnostics, error),
) {
	d, err := within(ctx, b, func(ctx context.Context) (admin.Diagnostics, error) { return get(ctx, address) })
	dir += "/" + unsafeInName.ReplaceAllString(address, "_")
	if err != nil {
		b.fail(dir, err)
		return
	}
	b.addJSON(dir+"/settings.json", d.Settings, nil)
	b.add(dir+"/metrics.txt", d.Metrics)
	b.add(dir+"/log.txt", d.Log)
	b.add(dir+"/goroutines.txt", d.Goroutines)
}

// addJSON adds a file with v, or records err if it is not nil.
func (b *bundle) addJSON(name string, v any, err error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false) // An escaped & would hide a URL's parameters from redact.
	if err = cmp.Or(err, encoder.Encode(v)); err != nil {
		b.fail(name, err)
		return
	}
	b.add(name, text.Bytes())
}

func (b *bundle) fail(name string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.problems = append(b.problems, name+": "+err.Error())
}

func (b *bundle) add(name string, text []byte) {
	text = Redact(text)
	b.mu.Lock()
	defer b.mu.Unlock()
	header := &tar.Header{Name: b.dir + "/" + name, Mode: 0o600, Size: int64(len(text)), ModTime: b.created}
	b.writeErr = cmp.Or(b.writeErr, b.archive.WriteHeader(header))
	if b.writeErr == nil {
		_, b.writeErr = b.archive.Write(text)
	}
}

var (
	// word matches a run of text that can be masked without breaking the syntax of JSON or a log.
	word = regexp.MustCompile(`[^\s"\\]+`)
	// credential matches bearer tokens, JSON Web Tokens and the signatures of presigned URLs.
	credential = regexp.MustCompile(`(?i)(bearer |\b(?:sig|signature)=)[\w.~+/=%-]{16,}|\beyJ[\w-]+\.[\w-]+\.[\w-]+`)
)

// Redact masks secrets in text. Servers mask their own settings and mount options, so this is for
// secrets that an outside library has quoted in an error.
func Redact(text []byte) []byte {
	text = word.ReplaceAllFunc(text, func(w []byte) []byte { return []byte(config.MaskURI(string(w))) })
	return credential.ReplaceAll(text, []byte("${1}***"))
}
