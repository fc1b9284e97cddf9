package alluxio

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

// maxFailureBytes bounds a reply's error string, in case the JVM itself writes to standard output.
const maxFailureBytes = 1 << 20

// Op is one file system operation. Kind is one of:
//   - "mkdir" creates a directory, whose parent must exist.
//   - "create" creates and closes an empty MUST_CACHE file, whose parent must exist.
//   - "stat" checks that the file's length is Size.
//   - "remove" removes a file or an empty directory, also from the under store.
//   - "list" checks that the directory has Size entries.
//   - "read" reads the whole file with read type CACHE, sequentially in 1 MiB buffers, and checks
//     that it is the first Size bytes of content.ID(Content).
type Op struct {
	Kind    string
	Path    string
	Size    int64
	Content uint64
	// OwnClient makes the thread use a client of its own, with its own connections.
	OwnClient bool
}

// Client is one JVM with one file system client, which its threads share by default. Driver.java
// describes the protocol. Concurrent calls of Run execute one after another.
type Client struct {
	process *process

	mu       sync.Mutex
	requests io.Writer
	replies  *bufio.Reader
}

// Client starts a client, and returns when it has reached the master. If shortCircuit is true, the
// client reads cached blocks from the worker's files; otherwise it reads them over gRPC. ctx limits
// only the start.
//
// A new JVM interprets its code at first, so run a workload for a while before measuring it.
func (c *Cluster) Client(ctx context.Context, shortCircuit bool) (*Client, error) {
	flags := append(slices.Clone(clientFlags), fmt.Sprintf("-Dalluxio.user.short.circuit.enabled=%t", shortCircuit))
	cmd := c.java(flags, "AlluxioDriver", "serve")
	requests, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}

	replies, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	p, err := c.spawn("client", cmd)
	if err != nil {
		return nil, fmt.Errorf("alluxio: %w", err)
	}

	client := &Client{process: p, requests: requests, replies: bufio.NewReader(replies)}
	// The driver answers its first request after it has connected.
	if _, _, err := client.Run(ctx, 1, nil); err != nil {
		p.kill()
		return nil, err
	}
	return client, nil
}

// PID returns the process ID of the JVM.
func (c *Client) PID() int { return c.process.pid() }

// Close kills the JVM and waits for it.
func (c *Client) Close() error {
	c.process.kill()
	return nil
}

// Run sends all ops to the JVM, and then executes them on the given number of threads, each of
// which takes the next op from a shared counter. It returns the time of the execution alone, and
// the latency of each op in the order of ops.
//
// The first op that fails ends the run with an error, and the client remains usable. If ctx ends
// during the run, Run closes the client.
func (c *Client) Run(ctx context.Context, threads int, ops []Op) (
	wall time.Duration, latencies []time.Duration, err error,
) {
	if threads < 1 {
		return 0, nil, fmt.Errorf("alluxio: %d threads: need at least one", threads)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if err := ctx.Err(); err != nil {
		return 0, nil, err
	}
	defer context.AfterFunc(ctx, c.process.kill)()

	failure, times, err := c.exchange(threads, ops)
	if err != nil {
		c.process.kill()
		return 0, nil, fmt.Errorf("alluxio: %w", errors.Join(ctx.Err(), err, c.process.exitError()))
	}
	if failure != "" {
		return 0, nil, fmt.Errorf("alluxio: %s", failure)
	}
	return times[0], times[1:], nil
}

// exchange sends a request and reads its reply: either the failure of an op, or the wall time
// followed by the latencies.
func (c *Client) exchange(threads int, ops []Op) (failure string, times []time.Duration, err error) {
	number := binary.BigEndian.AppendUint64
	text := func(b []byte, s string) []byte { return append(number(b, uint64(len(s))), s...) }
	request := number(number(nil, uint64(threads)), uint64(len(ops)))
	for _, op := range ops {
		request = text(text(request, op.Kind), op.Path)
		request = number(number(request, uint64(op.Size)), op.Content)
		if op.OwnClient {
			request = number(request, 1)
		} else {
			request = number(request, 0)
		}
	}

	if _, err := c.requests.Write(request); err != nil {
		return "", nil, err
	}

	var length uint64
	if err := binary.Read(c.replies, binary.BigEndian, &length); err != nil {
		return "", nil, err
	}
	if length > maxFailureBytes {
		return "", nil, fmt.Errorf("malformed reply, which starts with %q", number(nil, length))
	}

	if length > 0 {
		message := make([]byte, length)
		_, err := io.ReadFull(c.replies, message)
		return string(message), nil, err
	}

	times = make([]time.Duration, 1+len(ops))
	return "", times, binary.Read(c.replies, binary.BigEndian, times)
}
