package remotestore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"sync"
	"syscall"
)

// childEnv holds the store's directory in the environment of the child process.
const childEnv = "FOREBAY_LAB_STORE_DIR"

// canStart is set once RunIfChild has returned. Without that call, the child would run the parent's
// code again.
var canStart bool

// RunIfChild runs the store and exits if Start created this process. A program that uses Start must
// call it first thing in main, or in TestMain.
func RunIfChild() {
	if dir := os.Getenv(childEnv); dir != "" {
		if err := child(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	canStart = true
}

// The parent writes requests to the child's standard input, and reads one reply for each from the
// child's file descriptor 3. Both are JSON.
type (
	request struct {
		Model    *Model
		Computed *DataSet
	}
	reply struct {
		Address string
		Server  string
		Counts  Counts
	}
)

// child runs the store until its standard input ends.
func child(dir string) error {
	ctx := context.Background()
	upstream, err := RunServer(ctx, dir)
	if err != nil {
		return err
	}

	proxy, err := NewProxy(upstream, Model{})
	if err != nil {
		return err
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}

	go func() { _ = Serve(ctx, l, proxy) }() // If serving fails, so do the parent's S3 requests.
	in := json.NewDecoder(os.Stdin)
	out := json.NewEncoder(os.NewFile(3, "replies"))
	for q := (request{}); in.Decode(&q) == nil; q = (request{}) {
		if q.Model != nil {
			if err := proxy.SetModel(*q.Model); err != nil {
				return err
			}
		}

		if q.Computed != nil {
			proxy.Compute(*q.Computed)
			debug.SetGCPercent(800) // The heap is tiny, and the measured system needs the CPU.
		}

		if err := out.Encode(reply{l.Addr().String(), upstream, proxy.Counts()}); err != nil {
			return err
		}
	}
	return nil
}

// Store is the embedded S3 server behind a proxy. Both run in a child process, so that their CPU
// time can be told apart from that of the load generator. Its methods are safe for concurrent use.
type Store struct {
	Endpoint string // http://127.0.0.1:PORT
	Server   string // the endpoint of the server itself, without the proxy
	PID      int

	cmd     *exec.Cmd
	log     string
	replies *os.File

	mu  sync.Mutex
	in  *json.Decoder
	out *json.Encoder
}

// Start starts a store with the zero Model and no buckets. Its data and its log are in dir, which
// must exist. The store stops at Close, or when this process exits.
func Start(dir string) (*Store, error) {
	if !canStart {
		return nil, errors.New("start the store: the program did not call remotestore.RunIfChild")
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	log, err := os.Create(filepath.Join(dir, "store.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()

	replies, childEnd, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	s := &Store{cmd: exec.Command(self), log: log.Name(), replies: replies, in: json.NewDecoder(replies)}
	s.cmd.Env = append(os.Environ(), childEnv+"="+dir)
	s.cmd.Stdout = log
	s.cmd.Stderr = log
	s.cmd.ExtraFiles = []*os.File{childEnd}
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not stop the store before its users.
	requests, err := s.cmd.StdinPipe()
	if err == nil {
		err = s.cmd.Start()
	}

	if err = errors.Join(err, childEnd.Close()); err != nil {
		return nil, errors.Join(fmt.Errorf("start the store: %w", err), replies.Close())
	}

	s.PID = s.cmd.Process.Pid
	s.out = json.NewEncoder(requests)
	first, err := s.call(request{})
	if err != nil {
		s.Close()
		return nil, err
	}

	s.Endpoint, s.Server = "http://"+first.Address, first.Server
	return s, nil
}

func (s *Store) call(q request) (r reply, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err = s.out.Encode(q); err == nil {
		err = s.in.Decode(&r)
	}
	if err != nil {
		text, _ := os.ReadFile(s.log)
		return r, fmt.Errorf("the store's process has stopped; the end of its log:\n%s", text[max(0, len(text)-2000):])
	}
	return r, nil
}

// SetModel applies m to all later requests.
func (s *Store) SetModel(m Model) error {
	err := m.Check()
	if err == nil {
		_, err = s.call(request{Model: &m})
	}
	return err
}

// Compute makes every bucket but StoredBucket read-only, with the files of set as its contents.
// Their stored objects are no longer reachable at Endpoint.
func (s *Store) Compute(set DataSet) error {
	if err := set.Check(); err != nil {
		return err
	}
	_, err := s.call(request{Computed: &set})
	return err
}

// Counts returns the counters since the store started.
func (s *Store) Counts() (Counts, error) {
	r, err := s.call(request{})
	return r.Counts, err
}

// Close kills the store's process. It leaves the data.
func (s *Store) Close() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	_ = s.replies.Close()
}
