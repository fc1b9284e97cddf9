package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
)

// startCluster starts a master and a worker in this process. It returns the masters' addresses and
// a function that stops the cluster.
func startCluster() (addresses []string, stop func()) {
	dir, err := os.MkdirTemp("", "forebay-example")
	check(err)
	port, err := hosttest.FreePorts(90)
	check(err)
	nodes, err := node.StartCluster(host.NewReal(),
		node.UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: port, Capacity: "64MiB"})
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	check(nodes.Ready(ctx))
	return nodes.Masters(), func() {
		defer cancel()
		check(errors.Join(nodes.Stop(ctx), os.RemoveAll(dir)))
	}
}

// connect returns a client of a new cluster, and a function that shuts both down.
func connect(ctx context.Context) (c *client.Client, stop func()) {
	addresses, stopCluster := startCluster()
	c, err := client.Dial(ctx, addresses)
	check(err)
	return c, func() {
		check(c.Close())
		stopCluster()
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func Example() {
	addresses, stop := startCluster()
	defer stop()

	ctx := context.Background()
	c, err := client.Dial(ctx, addresses)
	check(err)
	defer c.Close()

	check(c.WriteFile(ctx, "/greeting", []byte("hello, world")))
	data, err := c.ReadFile(ctx, "/greeting")
	check(err)
	fmt.Println(string(data))

	_, err = c.Stat(ctx, "/missing")
	fmt.Println(errors.Is(err, fs.ErrNotExist))
	// Output:
	// hello, world
	// true
}

func ExampleClient_Create() {
	ctx := context.Background()
	c, stop := connect(ctx)
	defer stop()

	w, err := c.Create(ctx, "/logs/today", client.WithParents())
	check(err)
	_, err = io.Copy(w, strings.NewReader("first line\nsecond line\n"))
	check(w.CloseWithError(err)) // The file becomes readable here.

	f, err := c.Open(ctx, "/logs/today")
	check(err)
	defer f.Close()
	word := make([]byte, 6)
	_, err = f.ReadAt(word, 11)
	check(err)
	fmt.Println(f.Size(), string(word))
	// Output: 23 second
}

func ExampleClient_List() {
	ctx := context.Background()
	c, stop := connect(ctx)
	defer stop()
	check(c.WriteFile(ctx, "/data/b", []byte("22"), client.WithParents()))
	check(c.WriteFile(ctx, "/data/a", []byte("1")))

	for status, err := range c.List(ctx, "/data") {
		check(err)
		fmt.Println(status.Name, status.Length)
	}
	// Output:
	// a 1
	// b 2
}

func ExampleClient_Rename() {
	ctx := context.Background()
	c, stop := connect(ctx)
	defer stop()
	check(c.WriteFile(ctx, "/current", []byte("old")))
	check(c.WriteFile(ctx, "/next", []byte("new")))

	err := c.Rename(ctx, "/next", "/current", client.WithNoReplace())
	fmt.Println(errors.Is(err, fs.ErrExist))

	// Replace the file only if it has not changed since Stat.
	status, err := c.Stat(ctx, "/current")
	check(err)
	fmt.Println(c.Rename(ctx, "/next", "/current", client.WithIfVersion(status.File())))
	// Output:
	// true
	// <nil>
}

func ExampleClient_FS() {
	ctx := context.Background()
	c, stop := connect(ctx)
	defer stop()
	for _, name := range []string{"/train/0.jpg", "/train/1.jpg", "/train/labels.csv"} {
		check(c.WriteFile(ctx, name, nil, client.WithParents()))
	}

	images, err := fs.Glob(c.FS(ctx), "train/*.jpg")
	check(err)
	fmt.Println(images)
	// Output: [train/0.jpg train/1.jpg]
}
