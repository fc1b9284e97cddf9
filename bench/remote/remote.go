// Package remote measures how fast a client reads from a worker on another machine, as far as one machine can: the worker is another
// process, reached by TCP on loopback, and the client does not know that it shares its disk. Beside it, in the same run, a bare gRPC stream
// of chunks of the same size, by the same codec, from memory: what is between the two is what Forebay adds (reading, checksums on both
// sides, and finding the worker). The same server also does the least that contract C5 leaves a worker to do: it reads a file, and both ends sum each byte.
//
// The same file is also read by a client that does know, from the worker's files (local.go).
//
// Runs take turns, so that a change of the machine's speed meets both. Compare ratios and CPU time; the rate itself is of the hour.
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

// Config says how much to read.
type Config struct {
	Binary string   // forebay
	Bare   []string // the command that calls Serve
	Bytes  int64    // of the file; a whole number of pages
	Runs   int
	Rec    *record.Recorder
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The names of the measurements.
const (
	bareStream    = "bare gRPC stream"
	summedStream  = "bare stream from a file, checksums on both ends"
	workerStream  = "worker's stream, checksums compared"
	wholeFile     = "Go client, whole file"
	localFile     = "Go client on the worker's machine"
	localTogether = "Go client on the worker's machine, a reader for each core"
)

// Serve answers every read with chunks of a page from memory, until ctx ends. It writes its address to out first.
func Serve(ctx context.Context, out io.Writer) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := grpc.NewServer(grpc.InitialWindowSize(windowBytes), grpc.InitialConnWindowSize(2*windowBytes), grpc.ReadBufferSize(socketBytes),
		grpc.WriteBufferSize(socketBytes))
	b, err := newBare()
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer b.file.Close()
	proto.RegisterDataServer(server, b)
	fmt.Fprintln(out, listener.Addr())
	context.AfterFunc(ctx, server.Stop)
	if err := server.Serve(listener); !errors.Is(err, grpc.ErrServerStopped) { // ctx may end before it has begun
		return err
	}
	return nil
}

// The bare stream's windows and buffers are those with which gRPC was fastest in the prototype that Forebay's began with. They are not
// taken from package host, so that what is improved there shows.
const (
	windowBytes = 8 << 20
	socketBytes = 1 << 20
)

// dialBare connects to a server of Serve.
func dialBare(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithInitialWindowSize(windowBytes),
		grpc.WithInitialConnWindowSize(2*windowBytes), grpc.WithReadBufferSize(socketBytes), grpc.WithWriteBufferSize(socketBytes))
}

// bare is the least that a worker could do: it has all chunks in its memory, each in a place of its own. One chunk sent again and again would
// stay in the processor's cache, which no file does.
type bare struct {
	proto.UnimplementedDataServer
	memory []byte
	file   *os.File // with the same bytes, and without a name
}

const bareBytes = 256 << 20 // more than processors cache

func newBare() (bare, error) {
	memory := make([]byte, bareBytes)
	for i := range memory {
		memory[i] = byte(i >> 12) // or the kernel would give one page of zeros for all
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

// Read sends as many pages as were asked for, from memory, in messages of the worker's own kind: what is left to compare is what the worker does beside sending.
// Who asks for what is cached gets them from the file, with their sums.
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

// process is the bare server's.
type process struct {
	cmd     *exec.Cmd
	address string
}

// startBare starts the bare server and waits for its address, which is the first line that it prints. It ends with this process, whatever happens to that.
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
		return nil, fmt.Errorf("remote: the bare server told no address: %w", err)
	}
	p.address = strings.TrimSpace(line)
	return p, nil
}

func (p *process) stop() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// apart is the machine without its disk: what a client has that runs elsewhere.
type apart struct{ host.Host }

// bench is what is measured.
type bench struct {
	cfg     Config
	ctx     context.Context
	c       *testcluster.Cluster
	client  *client.Client
	near    *client.Client                      // knows that it shares the worker's disk
	conns   map[string]grpc.ClientConnInterface // to the bare server and the worker
	bare    *process
	content []byte
	status  *dfs.FileStatus
}

const path = dfs.Path("/file")

// Run measures. An error, a wrong byte among them, leaves nothing to be used.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Runs < 1 || cfg.Bytes < dfs.PageSizeBytes || cfg.Bytes%dfs.PageSizeBytes != 0 {
		return fmt.Errorf("remote: %d runs of %d bytes: want at least 1, and whole pages of %d bytes", cfg.Runs, cfg.Bytes, dfs.PageSizeBytes)
	}
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	c, err := testcluster.Start(testcluster.Config{Binary: cfg.Binary, Dir: dir, Masters: 1, Workers: 1, Capacity: fmt.Sprint(4 * cfg.Bytes)})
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
	b.client, err = c.Client(func(c *client.Config) { c.Host = apart{c.Host} })
	if err != nil {
		return err
	}
	defer b.client.Close()
	if b.near, err = c.Client(nil); err != nil {
		return err
	}
	defer b.near.Close()
	if err := b.write(); err != nil {
		return err
	}
	return b.run()
}

// write makes the file, which only the worker keeps.
func (b *bench) write() error {
	rng := rand.NewChaCha8([32]byte{3})
	_, _ = rng.Read(b.content) // it cannot fail
	if err := b.client.WriteFile(b.ctx, path, b.content, client.WithWriteType(dfs.WriteMustCache)); err != nil {
		return err
	}
	var err error
	b.status, err = b.client.Stat(b.ctx, path)
	return err
}

// run takes turns; the first turn warms up.
func (b *bench) run() error {
	for run := range b.cfg.Runs + 1 {
		for _, m := range []struct {
			name   string
			server func() time.Duration
			read   func() (int64, error)
		}{
			{bareStream, func() time.Duration { return testcluster.ProcessCPU(b.bare.cmd.Process.Pid) }, func() (int64, error) { return b.stream(b.bare.address, false) }},
			{summedStream, func() time.Duration { return testcluster.ProcessCPU(b.bare.cmd.Process.Pid) }, func() (int64, error) { return b.stream(b.bare.address, true) }},
			{workerStream, func() time.Duration { return b.c.CPU("worker") }, func() (int64, error) { return b.stream(b.c.Nodes("worker")[0].Address, true) }},
			{wholeFile, func() time.Duration { return b.c.CPU("worker") }, b.whole},
			{localFile, func() time.Duration { return b.c.CPU("worker") }, func() (int64, error) { return b.local(1) }},
			{localTogether, func() time.Duration { return b.c.CPU("worker") }, func() (int64, error) { return b.local(runtime.NumCPU()) }},
		} {
			server, own, begin := m.server(), testcluster.OwnCPU(), time.Now()
			n, err := m.read()
			row := record.Row{Name: m.name, Run: run, Ops: 1, Bytes: n, Wall: time.Since(begin), ServerCPU: m.server() - server, ClientCPU: testcluster.OwnCPU() - own}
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
	b.cfg.Rec.Note("the Go client set at most %d MiB aside for reading ahead, of %d that it may", b.client.Stats().MostReadBufferBytes>>20, client.DefaultReadBufferBytes>>20)
	return b.check()
}

// check reads the file once more, outside of the measurement, and compares each byte.
func (b *bench) check() error {
	got, err := b.client.ReadFile(b.ctx, path)
	if err == nil && !bytes.Equal(got, b.content) {
		err = errors.New("remote: the bytes that were read are not those that were written")
	}
	return err
}

// stream receives the whole file as chunks from one server, block by block, as a worker wants to be asked.
func (b *bench) stream(address string, sums bool) (n int64, err error) {
	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	s := b.status
	stream, err := proto.NewDataClient(b.conns[address]).Read(ctx, &proto.ReadRequest{Length: s.Length, CachedOnly: sums, File: &proto.FileRef{Inode: uint64(s.ID), Version: s.Version,
		Length: s.Length, BlockSize: s.BlockSize, UfsPath: s.UfsPath, MountId: uint64(s.MountID)}}, rpc.PageCodec())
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
		if sums && crc32.Checksum(page.Data, castagnoli) != page.Crc32C {
			return n, fmt.Errorf("the checksum at %d is wrong", n)
		}
		n += int64(len(page.Data))
	}
}

// whole reads as an application does.
func (b *bench) whole() (int64, error) {
	f, err := b.client.Open(b.ctx, path)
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
