// Package remote measures reads from a remote worker, modeled as another process on loopback with
// short-circuit reads disabled.
//
// The baseline is a bare gRPC stream that sends chunks of the same size from memory with the same
// codec. The difference is Forebay's overhead for file reads, checksums and locating the worker. A
// second baseline does the minimum that cache integrity requires: it reads a file and checksums it
// at both ends. Short-circuit reads are measured too.
//
// The measurements are interleaved. Compare ratios and CPU time rather than absolute rates.
package remote

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config configures a run.
type Config struct {
	Binary string   // path of forebay
	Bare   []string // command that runs the baseline server by calling Serve
	Bytes  int64    // file size, a multiple of the page size
	Runs   int
	Rec    *record.Recorder
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The names of the measurements.
const (
	bareStream        = "bare gRPC stream"
	checksummedStream = "bare stream from a file, checksums on both ends"
	workerStream      = "worker's stream, checksums compared"
	wholeFile         = "Go client, whole file"
	localFile         = "Go client on the worker's machine"
	localTogether     = "Go client on the worker's machine, a reader for each core"
)

// Serve runs the baseline server until ctx is done. It first writes its address to out.
func Serve(ctx context.Context, out io.Writer) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := grpc.NewServer(grpc.InitialWindowSize(windowBytes), grpc.InitialConnWindowSize(2*windowBytes),
		grpc.ReadBufferSize(socketBytes),
		grpc.WriteBufferSize(socketBytes))
	b, err := newBare()
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer b.file.Close()
	proto.RegisterDataServer(server, b)
	fmt.Fprintln(out, listener.Addr())
	context.AfterFunc(ctx, server.Stop)
	if err := server.Serve(listener); !errors.Is(err, grpc.ErrServerStopped) {
		// ErrServerStopped means that ctx was done before Serve started, and is not a failure.
		return err
	}
	return nil
}

// These gRPC window and buffer sizes gave the baseline its highest throughput. They are
// deliberately not shared with package host, so that a change to Forebay's settings does not also
// move the baseline.
const (
	windowBytes = 8 << 20
	socketBytes = 1 << 20
)

// dialBare connects to the baseline server.
func dialBare(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithInitialWindowSize(windowBytes),
		grpc.WithInitialConnWindowSize(2*windowBytes), grpc.WithReadBufferSize(socketBytes),
		grpc.WithWriteBufferSize(socketBytes))
}

// bare is the baseline server. It sends each chunk from a different part of a large buffer, because
// a single reused chunk would stay in the CPU cache.
type bare struct {
	proto.UnimplementedDataServer
	memory []byte
	file   *os.File // an unlinked file with the same bytes
}

const bareBytes = 256 << 20 // larger than CPU caches

func newBare() (bare, error) {
	memory := make([]byte, bareBytes)
	for i := range memory {
		memory[i] = byte(i >> 12) // untouched pages would all map to the kernel's shared zero page
	}
	file, err := os.CreateTemp("", "forebay-bench-")
	if err != nil {
		return bare{}, err
	}
	_, err = file.Write(memory)
	if err = errors.Join(err, os.Remove(file.Name()), file.Sync()); err != nil {
		return bare{}, errors.Join(err, file.Close())
	}
	return bare{memory: memory, file: file}, nil
}

// Read sends the requested pages from memory, using the worker's message format. The benchmark
// reuses the CachedOnly field to select the second baseline, which reads the pages from a file and
// adds checksums.
func (b bare) Read(q *proto.ReadRequest, stream grpc.ServerStreamingServer[proto.ReadResponse]) error {
	page := rpc.NewReadPage()
	for at := q.Offset; at < q.Offset+q.Length; at += dfs.PageSizeBytes {
		from := at % bareBytes
		page.Offset, page.Data = at, b.memory[from:from+dfs.PageSizeBytes]
		if q.CachedOnly {
			page.Buffer = rpc.NewPageBuffer(dfs.PageSizeBytes)
			page.Data = page.Buffer.Bytes()
			if _, err := b.file.ReadAt(page.Data, from); err != nil {
				return err
			}
			page.Crc32C = crc32.Checksum(page.Data, castagnoli)
		}
		err := stream.SendMsg(page)
		if page.Free(); err != nil {
			return err
		}
	}
	return nil
}

// process is a running baseline server.
type process struct {
	cmd     *exec.Cmd
	address string
}

// startBare starts the baseline server and reads its address from the first line of output. The
// server is killed if this process dies.
func startBare(command []string) (*process, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd: cmd}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		p.stop()
		return nil, fmt.Errorf("remote: the bare server printed no address: %w", err)
	}
	p.address = strings.TrimSpace(line)
	return p, nil
}

func (p *process) stop() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// remoteHost wraps a host.Host so that it no longer implements host.SharedDisk. A client on it must
// read through gRPC, as if it were on another machine.
type remoteHost struct{ host.Host }

// bench holds the servers, the clients and the file.
type bench struct {
	cfg         Config
	ctx         context.Context
	c           *testcluster.Cluster
	client      *client.Client
	localClient *client.Client                      // uses short-circuit reads
	conns       map[string]grpc.ClientConnInterface // to the baseline server and the worker, by address
	bare        *process
	content     []byte
	status      *dfs.FileStatus
}

const path = dfs.Path("/file")

// Run runs all measurements. After an error the recorded rows must be discarded.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Runs < 1 || cfg.Bytes < dfs.PageSizeBytes || cfg.Bytes%dfs.PageSizeBytes != 0 {
		return fmt.Errorf("remote: %d runs of %d bytes: want at least 1, and whole pages of %d bytes",
			cfg.Runs, cfg.Bytes, dfs.PageSizeBytes)
	}
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	c, err := testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: 1, Workers: 1, Capacity: fmt.Sprint(4 * cfg.Bytes),
	})
	if err != nil {
		return err
	}
	defer c.Close()
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := c.Ready(ready); err != nil {
		return err
	}
	b := &bench{cfg: cfg, ctx: ctx, c: c, content: make([]byte, cfg.Bytes)}
	if b.bare, err = startBare(cfg.Bare); err != nil {
		return err
	}
	defer b.bare.stop()
	bareConn, err := dialBare(b.bare.address)
	if err != nil {
		return err
	}
	defer bareConn.Close()
	workerConn, err := host.NewReal().Dial(c.Nodes("worker")[0].Address)
	if err != nil {
		return err
	}
	defer workerConn.Close()
	b.conns = map[string]grpc.ClientConnInterface{b.bare.address: bareConn, c.Nodes("worker")[0].Address: workerConn}
	b.client, err = c.Client(func(c *client.Config) { c.Host = remoteHost{c.Host} })
	if err != nil {
		return err
	}
	defer b.client.Close()
	if b.localClient, err = c.Client(nil); err != nil {
		return err
	}
	defer b.localClient.Close()
	if err := b.write(); err != nil {
		return err
	}
	return b.run()
}

// write creates the MUST_CACHE file to read.
func (b *bench) write() error {
	rng := rand.NewChaCha8([32]byte{3})
	_, _ = rng.Read(b.content) // cannot fail
	if err := b.client.WriteFile(b.ctx, string(path), b.content, client.WithWriteType(dfs.WriteMustCache)); err != nil {
		return err
	}
	var err error
	b.status, err = b.client.Stat(b.ctx, string(path))
	return err
}

// run interleaves the measurements. The first round is a warm-up.
func (b *bench) run() error {
	for run := range b.cfg.Runs + 1 {
		for _, m := range []struct {
			name   string
			server func() time.Duration
			read   func() (int64, error)
		}{
			{bareStream, func() time.Duration {
				return testcluster.ProcessCPU(b.bare.cmd.Process.Pid)
			}, func() (int64, error) { return b.stream(b.bare.address, false) }},
			{checksummedStream, func() time.Duration {
				return testcluster.ProcessCPU(b.bare.cmd.Process.Pid)
			}, func() (int64, error) { return b.stream(b.bare.address, true) }},
			{workerStream, func() time.Duration { return b.c.CPU("worker") }, func() (int64, error) {
				return b.stream(b.c.Nodes("worker")[0].Address, true)
			}},
			{wholeFile, func() time.Duration { return b.c.CPU("worker") }, b.whole},
			{localFile, func() time.Duration { return b.c.CPU("worker") }, func() (int64, error) { return b.local(1) }},
			{localTogether, func() time.Duration { return b.c.CPU("worker") }, func() (int64, error) {
				return b.local(runtime.NumCPU())
			}},
		} {
			server, own, start := m.server(), testcluster.OwnCPU(), time.Now()
			n, err := m.read()
			row := record.Row{
				Name: m.name, Run: run, Ops: 1, Bytes: n, Wall: time.Since(start), ServerCPU: m.server() - server,
				ClientCPU: testcluster.OwnCPU() - own,
			}
			if err == nil && n != b.cfg.Bytes {
				err = fmt.Errorf("%d bytes of %d", n, b.cfg.Bytes)
			}
			if err != nil {
				return fmt.Errorf("remote: %s: %w", m.name, err)
			}
			if run > 0 {
				b.cfg.Rec.Add(row)
			}
		}
	}
	b.cfg.Rec.Note("the Go client used at most %d MiB for readahead, with a limit of %d",
		b.client.Stats().PeakReadBufferBytes>>20, client.DefaultReadBufferBytes>>20)
	return b.check()
}

// check reads the file once more, untimed, and compares every byte.
func (b *bench) check() error {
	got, err := b.client.ReadFile(b.ctx, string(path))
	if err == nil && !bytes.Equal(got, b.content) {
		err = errors.New("remote: the data that was read differs from what was written")
	}
	return err
}

// stream reads the whole file from one server's Read stream, optionally verifying checksums.
func (b *bench) stream(address string, checksums bool) (n int64, err error) {
	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	s := b.status
	stream, err := proto.NewDataClient(b.conns[address]).Read(ctx, &proto.ReadRequest{
		Length: s.Length, CachedOnly: checksums, File: &proto.FileRef{Inode: uint64(s.ID), Version: s.Version,
			Length: s.Length, BlockSize: s.BlockSize, UfsPath: s.UfsPath, MountId: uint64(s.MountID)},
	}, rpc.PageCodec())
	if err != nil {
		return 0, err
	}
	page := rpc.NewReadPage()
	defer page.Free()
	for {
		if err := stream.RecvMsg(page); errors.Is(err, io.EOF) {
			return n, nil
		} else if err != nil {
			return n, err
		}
		if checksums && crc32.Checksum(page.Data, castagnoli) != page.Crc32C {
			return n, fmt.Errorf("the checksum at %d is wrong", n)
		}
		n += int64(len(page.Data))
	}
}

// whole reads the file through the Go client, as an application does.
func (b *bench) whole() (int64, error) {
	f, err := b.client.Open(b.ctx, string(path))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	buffer, n := make([]byte, dfs.PageSizeBytes), int64(0)
	for {
		got, err := f.Read(buffer)
		if n += int64(got); errors.Is(err, io.EOF) {
			return n, nil
		} else if err != nil {
			return n, err
		}
	}
}
