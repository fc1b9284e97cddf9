// Package clients measures how many clients one master and one worker bear: each is a real client of its own, with a session, streams and
// work that it checks. It tells latencies, how evenly clients are served, and what the servers' processes need for them.
//
// All clients live in this process, and share the machine with the servers: rates are those of both together.
//
// # Connections
//
// A machine gives a process some thousands of descriptors, and an address 28,000 ports. So clients share connections, as the threads of an
// application do, or as many as fit have their own. Those of one connection have a carrier (client.Config), and so share its two streams to the master;
// each has its own session, watch and streams to the worker. With OwnStreams they share nothing but the connection.
//
// # Phases
//
// Clients arrive (a session, and a file of their own), work at a pace, and work as fast as they can; then one of them asks for many
// statuses in a call, while the others stay connected; then they work at a pace beside slow and dead clients. An answer that is wrong, late or missing is an error, and one error makes the
// measurement fail.
package clients

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config says how many clients work, and how.
type Config struct {
	Binary      string
	Clients     int
	Connections int           // to each server, shared by all clients; 0: two for each client
	OwnStreams  bool          // clients that share a connection have no carrier
	Pause       time.Duration // of each client between operations, in the phase at a pace
	For         time.Duration // each of the two phases of work
	Statuses    int           // asked for in large calls at the end; rounded up to whole calls
	Subscribed  int           // of the clients, so many keep statuses and have a watch at the master, as mounts do
	Stragglers  int           // so many slow and so many dead clients join for a last phase; 0: there is none
	// Profiles, if set, is a folder that gets the servers' heap profiles.
	Profiles string
	Rec      *record.Recorder
}

// Phase is what the clients saw of one phase, and what the servers' processes needed at its end.
// Quantiles are of all operations of all clients. Least, Most, Slowest and Fastest are of whole clients, and say what
// quantiles hide: a few clients that hardly get a turn.
type Phase struct {
	Name         string          `json:"name"`
	Operations   int             `json:"operations"`
	Median       time.Duration   `json:"median_ns"`
	P99          time.Duration   `json:"p99_ns"`
	Max          time.Duration   `json:"max_ns"`
	Least        int             `json:"least_operations_of_a_client"`
	Most         int             `json:"most_operations_of_a_client"`
	Slowest      time.Duration   `json:"mean_of_the_slowest_client_ns"`
	Fastest      time.Duration   `json:"mean_of_the_fastest_client_ns"`
	Master       Usage           `json:"master"`
	Worker       Usage           `json:"worker"`
	Latencies    []time.Duration `json:"-"`
	errors       int
	firstFailure error
}

// Report is all phases of a run without an error.
type Report struct {
	Clients     int     `json:"clients"`
	Connections int     `json:"connections"` // to each server
	Idle        Usage   `json:"master_before"`
	Phases      []Phase `json:"phases"`
}

// Reserved descriptors of this process are for all that are no clients' connections.
const reserved = 300

// perStraggler are the descriptors that a slow client and a dead one leave open.
const perStraggler = 4

// fits tells why so many clients cannot have connections of their own.
// It first raises the soft limit to the hard one: Go does so for this process by itself, and would give children the
// old one. It counts two connections for each client, to the master and to the worker.
func (cfg Config) fits() error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}
	limit.Cur = limit.Max
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil { // the servers' processes get it, too
		return err
	}
	most := int(min(limit.Max, math.MaxInt32)) - reserved - perStraggler*cfg.Stragglers
	if need := max(2*cfg.Connections, 0); need > most {
		return fmt.Errorf("clients: %d connections to each of 2 servers: this process may have %d descriptors; ask for at most %d", cfg.Connections, limit.Max, most/2)
	}
	if cfg.Connections == 0 && 2*cfg.Clients > most {
		return fmt.Errorf("clients: %d clients with 2 connections each: this process may have %d descriptors; ask for at most %d clients, or let them share connections",
			cfg.Clients, limit.Max, most/2)
	}
	return nil
}

// Run starts a master and a worker, and measures. It returns no report when anything was wrong.
// Ports of the servers' pages for metrics and profiles are taken beforehand, as the cluster's own configuration has
// them off. Clients are closed before the servers end, since that is where they end their sessions.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	if err := cfg.fits(); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	port, err := hosttest.FreePorts(2)
	if err != nil {
		return nil, err
	}
	doors := map[string]string{"master": fmt.Sprintf("127.0.0.1:%d", port), "worker": fmt.Sprintf("127.0.0.1:%d", port+1)}
	c, err := testcluster.Start(testcluster.Config{Binary: cfg.Binary, Dir: dir, Masters: 1, Workers: 1, Capacity: "1GiB", Env: []string{
		"FOREBAY_MASTER_HTTP_ADDRESS=" + doors["master"], "FOREBAY_WORKER_HTTP_ADDRESS=" + doors["worker"],
		"FOREBAY_MASTER_HTTP_PROFILES=true", "FOREBAY_WORKER_HTTP_PROFILES=true"}})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := c.Ready(ready); err != nil {
		return nil, err
	}
	f := &fleet{cfg: cfg, ctx: ctx, c: c, doors: doors, shared: newLines(host.NewReal(), cfg.Connections)}
	defer f.close()
	if err := f.prepare(); err != nil {
		return nil, err
	}
	return f.run()
}

// fleet is all clients.
// Its phases run one after the other. In each a member belongs to one goroutine, and between them to the fleet's.
type fleet struct {
	cfg      Config
	ctx      context.Context
	c        *testcluster.Cluster
	doors    map[string]string // where the servers' processes tell of themselves
	shared   *lines
	all      []*member
	carriers []*client.Client // one for each connection, or none
}

// member is one client and what it knows.
// An error ends its work for the phase, which then fails as a whole.
type member struct {
	number int
	c      *client.Client
	path   dfs.Path // its own file
	mode   uint32   // that the file must have
	step   int
	files  int             // how many shared ones there are
	seen   []time.Duration // of this phase
	err    error
}

// The files that all clients read.
const (
	mostFiles = 1000 // and no more than there are clients
	fileBytes = 4 << 10
)

// files is how many shared files there are. They take 4 MB at most, so all are cached: what is measured is clients,
// and no disk.
func (f *fleet) files() int { return min(f.cfg.Clients, mostFiles) }

func filePath(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/shared/%04d", i)) }

// content is what a shared file holds: its number, and bytes that differ from those beside them.
func content(i int) []byte {
	b := make([]byte, fileBytes)
	for j := range b {
		b[j] = byte(i + j*31 + j>>8)
	}
	binary.BigEndian.PutUint32(b, uint32(i))
	return b
}

// patience is how long an operation may take. When all clients work as fast as they can, each waits for all others: latency is their number
// over the rate, some seconds on a small machine, and more when others use it.
const patience = 2 * time.Minute

// prepare writes the shared files and makes the folders of the clients' own.
func (f *fleet) prepare() error {
	c, err := f.c.Client(nil)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, dir := range []dfs.Path{"/shared", "/own"} {
		if err := c.Mkdir(f.ctx, dir); err != nil {
			return err
		}
	}
	for i := range f.cfg.Clients/perFolder + 1 {
		if err := c.Mkdir(f.ctx, dfs.Path(fmt.Sprintf("/own/%03d", i))); err != nil {
			return err
		}
	}
	return inTurns(f.files(), 16, func(i int) error {
		return c.WriteFile(f.ctx, filePath(i), content(i), client.WithWriteType(dfs.WriteMustCache))
	})
}

// perFolder is how many clients have their files in one folder, so that none grows with their number.
const perFolder = 300

// inTurns does n pieces of work, some at a time, and returns the first error in their order.
// Work that has an error does not keep the rest from being begun.
func inTurns(n, atATime int, one func(i int) error) error {
	errs, turn := make([]error, n), make(chan struct{}, atATime)
	var wg sync.WaitGroup
	for i := range n {
		turn <- struct{}{}
		wg.Go(func() {
			errs[i] = one(i)
			<-turn
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// gather makes the clients, which ask nobody yet.
func (f *fleet) gather() error {
	for i := 0; i < f.cfg.Connections && !f.cfg.OwnStreams; i++ {
		c, err := f.c.Client(func(cfg *client.Config) { cfg.Host, cfg.Timeout = f.shared.host(i), patience })
		if err != nil {
			return err
		}
		f.carriers = append(f.carriers, c)
	}
	for i := range f.cfg.Clients {
		c, err := f.c.Client(func(cfg *client.Config) {
			cfg.Host, cfg.Name, cfg.Timeout = f.shared.host(i), fmt.Sprintf("client %d", i), patience
			if cfg.KeepStatuses = i < f.cfg.Subscribed; f.carriers != nil {
				cfg.Carrier = f.carriers[i%len(f.carriers)]
			}
		})
		if err != nil {
			return err
		}
		f.all = append(f.all, &member{number: i, c: c, path: dfs.Path(fmt.Sprintf("/own/%03d/%05d", i/perFolder, i)), mode: 0o644})
	}
	return nil
}

// run goes through the phases.
func (f *fleet) run() (*Report, error) {
	report := &Report{Clients: f.cfg.Clients, Connections: f.cfg.Connections, Idle: f.usage("master")}
	if f.cfg.Connections == 0 {
		report.Connections = f.cfg.Clients
	}
	if err := f.gather(); err != nil {
		return nil, err
	}
	for _, phase := range []struct {
		name string
		work func()
	}{
		{"arrive", func() {
			_ = inTurns(len(f.all), 256, func(i int) error { f.all[i].do(f.all[i].arrive, f.ctx); return nil }) // errors are the members'
		}},
		{fmt.Sprintf("an operation each %v", f.cfg.Pause), func() { f.work(f.cfg.Pause) }},
		{"as fast as they can", func() { f.work(0) }},
	} {
		p, err := f.phase(phase.name, phase.work)
		if err != nil {
			return nil, err
		}
		report.Phases = append(report.Phases, p)
	}
	if err := f.batched(); err != nil {
		return nil, err
	}
	if f.cfg.Stragglers > 0 {
		p, err := f.besideStragglers()
		if err != nil {
			return nil, err
		}
		report.Phases = append(report.Phases, p)
	}
	return report, f.profiles()
}

// phase runs one, records it, and tells its first error.
// The CPU time of the servers is that of the phase alone, since it is taken before and after. An interrupted phase is
// an error though no client has seen one.
func (f *fleet) phase(name string, work func()) (Phase, error) {
	server, own, begin := f.c.CPU(""), testcluster.OwnCPU(), time.Now()
	work()
	row := record.Row{Name: name, Run: 1, Wall: time.Since(begin), ServerCPU: f.c.CPU("") - server, ClientCPU: testcluster.OwnCPU() - own}
	p := summarize(name, f.all)
	if f.ctx.Err() != nil {
		return p, f.ctx.Err()
	}
	if p.errors > 0 {
		return p, fmt.Errorf("clients: %s: %d of %d clients failed, the first with: %w", name, p.errors, len(f.all), p.firstFailure)
	}
	row.Ops = int64(p.Operations)
	f.cfg.Rec.Add(row)
	p.Master, p.Worker = f.usage("master"), f.usage("worker")
	return p, nil
}

// summarize takes what the members saw, and leaves them ready for the next phase.
func summarize(name string, all []*member) Phase {
	p := Phase{Name: name, Least: math.MaxInt, Fastest: math.MaxInt64}
	for _, m := range all {
		if m.err != nil {
			if p.errors++; p.firstFailure == nil {
				p.firstFailure = fmt.Errorf("client %d: %w", m.number, m.err)
			}
		}
		sum := time.Duration(0)
		for _, took := range m.seen {
			sum += took
		}
		p.Least, p.Most = min(p.Least, len(m.seen)), max(p.Most, len(m.seen))
		if len(m.seen) > 0 {
			mean := sum / time.Duration(len(m.seen))
			p.Slowest, p.Fastest = max(p.Slowest, mean), min(p.Fastest, mean)
		}
		p.Latencies = append(p.Latencies, m.seen...)
		m.seen = nil
	}
	p.Operations = len(p.Latencies)
	slices.Sort(p.Latencies)
	p.Median, p.P99, p.Max = record.Quantile(p.Latencies, .5), record.Quantile(p.Latencies, .99), record.Quantile(p.Latencies, 1)
	return p
}

// work lets all clients work until the phase is over. With a pause they begin one after the other within it.
// Else all would ask in the same moment, and again after each pause: that is a storm, and no pace. An operation that
// has begun counts, however long it takes beyond the end.
func (f *fleet) work(pause time.Duration) {
	ctx, cancel := context.WithTimeout(f.ctx, f.cfg.For)
	defer cancel()
	var wg sync.WaitGroup
	for i, m := range f.all {
		wg.Go(func() {
			m.files = f.files()
			wait := pause * time.Duration(i) / time.Duration(len(f.all))
			for m.err == nil && sleep(ctx, wait) {
				m.do(m.operation, f.ctx) // one that has begun is finished, or the end of the phase would be an error
				wait = pause
			}
		})
	}
	wg.Wait()
}

// sleep is false when ctx ends first, or has.
func sleep(ctx context.Context, d time.Duration) bool {
	if d == 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// do measures one operation.
// An operation that failed is measured as well; it ends the phase with an error, and its time is never told.
func (m *member) do(operation func(context.Context) error, ctx context.Context) {
	begin := time.Now()
	m.err = operation(ctx)
	m.seen = append(m.seen, time.Since(begin))
}

// arrive opens the session and makes the client's file.
func (m *member) arrive(ctx context.Context) error {
	return m.c.WriteFile(ctx, m.path, nil, client.WithWriteType(dfs.WriteMustCache), client.WithMode(m.mode))
}

// operation is the next of its work: it changes its own file, looks at it, and reads two of the shared ones.
// Half is metadata and half data. Every answer is checked: with shared connections and thousands of streams a reply
// that reaches the wrong client would look like a fast one.
func (m *member) operation(ctx context.Context) error {
	m.step++
	switch m.step % 4 {
	case 0:
		m.mode = 0o600 | uint32(m.step+m.number)%0o100
		return m.c.SetAttr(ctx, m.path, client.Attributes{Mode: &m.mode})
	case 1:
		s, err := m.c.Stat(ctx, m.path)
		if err == nil && (s.Path != m.path || s.Mode&0o777 != m.mode) {
			err = fmt.Errorf("%s has mode %o, not %o: %+v", m.path, s.Mode, m.mode, s)
		}
		return err
	}
	i := (m.number*7919 + m.step*31) % m.files
	got, err := m.c.ReadFile(ctx, filePath(i))
	if err == nil && !bytes.Equal(got, content(i)) {
		err = fmt.Errorf("%s: %d wrong bytes", filePath(i), len(got))
	}
	return err
}

// close ends the clients, then what they shared.
// In this order, since a client that closes tells the master that its session ends, by a connection that others share.
func (f *fleet) close() {
	_ = inTurns(len(f.all), 64, func(i int) error { return f.all[i].c.Close() })
	for _, c := range f.carriers {
		_ = c.Close()
	}
	f.shared.close()
}

// profiles keeps the heap profiles that the configuration asks for.
func (f *fleet) profiles() error {
	if f.cfg.Profiles == "" {
		return nil
	}
	for role, door := range f.doors {
		for _, kind := range []string{"heap", "goroutine"} {
			b, err := get(f.ctx, "http://"+door+"/debug/pprof/"+kind)
			if err == nil {
				err = os.WriteFile(filepath.Join(f.cfg.Profiles, role+"-"+kind+".pprof"), b, 0o644)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
