package fidelity

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
)

// rig is a cluster of real processes on this machine and a client of it in this process.
type rig struct {
	driver
	dir     string
	cluster *testcluster.Cluster
}

// readyTimeout is how long a cluster of real processes may take to serve.
const readyTimeout = 30 * time.Second

// startRig starts a master and workers below dir, with room for all that many slices write. Whoever starts it closes it.
//
// After an error nothing runs any more. The folder is the caller's to remove, in each case.
func startRig(ctx context.Context, binary, dir string, workers int) (*rig, error) {
	r := &rig{dir: dir, driver: driver{h: host.NewReal(), counts: &counts{}}}
	under := filepath.Join(dir, "under")
	if err := os.MkdirAll(under, 0o755); err != nil {
		return nil, err
	}
	r.originals = func(dir string, files, size int) error { return writeOriginals(filepath.Join(under, dir), files, size) }
	var err error
	r.cluster, err = testcluster.Start(testcluster.Config{Binary: binary, Dir: dir, Masters: 1, Workers: workers, Capacity: "16GiB", RootURI: under})
	if err != nil {
		return nil, err
	}
	ready, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	err = r.cluster.Ready(ready)
	if err == nil {
		r.c, err = r.cluster.Client(func(c *client.Config) { c.Host = counting{c.Host, r.counts} })
	}
	if err != nil {
		return nil, errors.Join(err, r.cluster.Close())
	}
	return r, nil
}

func (r *rig) close() error { return errors.Join(r.c.Close(), r.cluster.Close()) }

// rigs are clusters of real processes, one for each number of workers that was asked for.
type rigs struct {
	cfg  Config
	of   map[int]*rig
	dirs []string
}

// get starts a cluster when there is none with so many workers, and settles it.
//
// A rig whose settling failed is kept, so that close ends its processes.
func (s *rigs) get(ctx context.Context, workers int) (*rig, error) {
	if r := s.of[workers]; r != nil {
		return r, nil
	}
	dir, err := os.MkdirTemp("", "forebay-fidelity-")
	if err != nil {
		return nil, err
	}
	s.dirs = append(s.dirs, dir)
	r, err := startRig(ctx, s.cfg.Binary, dir, workers)
	if err != nil {
		return nil, err
	}
	s.of[workers] = r
	return r, r.settle(ctx, workers)
}

// close ends all processes and removes what they left.
func (s *rigs) close() error {
	var err error
	for _, r := range s.of {
		err = errors.Join(err, r.close())
	}
	for _, dir := range s.dirs {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// writeOriginals makes files of random bytes.
func writeOriginals(dir string, files, size int) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	rng := rand.NewChaCha8([32]byte{1})
	data := make([]byte, size)
	_, _ = rng.Read(data) // it cannot fail
	for i := range files {
		if err := os.WriteFile(filepath.Join(dir, originalName(i)), data, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// used is the CPU time so far of everything that the experiment runs.
//
// The client's is this process's, with the driver in it; in the simulator the driver takes no time.
type used struct {
	client, master, worker time.Duration
	machine                time.Duration // of all processes, others' too
}

func (r *rig) used() used {
	return used{client: testcluster.OwnCPU(), master: r.cluster.CPU("master"), worker: r.cluster.CPU("worker"), machine: machineCPU()}
}

func (u used) since(v used) used {
	return used{u.client - v.client, u.master - v.master, u.worker - v.worker, u.machine - v.machine}
}

// ours is the experiment's own.
func (u used) ours() time.Duration { return u.client + u.master + u.worker }

// measured is a slice on real processes with the CPU time that it took.
type measured struct {
	slice
	used
}

// others is the share of the machine that other processes had meanwhile: what a figure of time is worth.
func (m measured) others(cores int) float64 {
	return max(0, float64(m.machine-m.ours())/float64(m.Wall)/float64(cores))
}

// measure runs one slice of a workload.
func (r *rig) measure(ctx context.Context, callers int, j job) (measured, error) {
	before := r.used()
	s, err := r.run(ctx, callers, j)
	return measured{s, r.used().since(before)}, err
}
