package testenv

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host/sockets"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns both ends of a new connection.
func connect(t *testing.T) (client, server net.Conn) {
	l, err := sockets.Listen("127.0.0.1:0")
	must(t, err)
	defer l.Close()

	client, err = sockets.Dial(t.Context(), l.Addr().String())
	must(t, err)
	server, err = l.Accept()
	must(t, err)
	return client, server
}

func TestLeakedGoroutine(t *testing.T) {
	Virtual(t, func(*testing.T) { go time.Sleep(time.Hour) })
}

func TestPooledChannel(t *testing.T) {
	pool := sync.Pool{New: func() any { return make(chan bool, 1) }}
	for range 10 {
		Virtual(t, func(*testing.T) {
			c := pool.Get().(chan bool)
			c <- true
			<-c
			pool.Put(c)
		})
	}
}

// TestNetwork checks that the in-memory network fails as TCP does.
func TestNetwork(t *testing.T) {
	RunVirtual(t, "ports", func(t *testing.T) {
		l, err := sockets.Listen("127.0.0.1:0")
		must(t, err)
		address := l.Addr().String()
		if _, err := sockets.Listen(address); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("listen twice: %v", err)
		}

		must(t, l.Close())
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("accept after closing: %v", err)
		}
		if _, err := sockets.Dial(t.Context(), address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial a closed port: %v", err)
		}
	})

	RunVirtual(t, "data before the end", func(t *testing.T) {
		client, server := connect(t)
		sent := bytes.Repeat([]byte("abc"), bufferBytes)
		go func() {
			client.Write(sent)
			client.Close()
		}()

		if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("read %d of %d bytes: %v", len(got), len(sent), err)
		}
		if _, err := server.Write(sent); !errors.Is(err, syscall.EPIPE) {
			t.Errorf("write to a closed peer: %v", err)
		}
	})

	RunVirtual(t, "deadlines", func(t *testing.T) {
		client, _ := connect(t)
		deadline := time.Now().Add(time.Hour)
		must(t, client.SetDeadline(deadline))

		n, err := client.Write(make([]byte, bufferBytes+1))
		if n != bufferBytes || !errors.Is(err, os.ErrDeadlineExceeded) || !time.Now().Equal(deadline) {
			t.Errorf("wrote %d bytes until %v: %v", n, time.Now(), err)
		}
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read after the deadline: %v", err)
		}
	})

	RunVirtual(t, "close interrupts a read", func(t *testing.T) {
		client, _ := connect(t)
		time.AfterFunc(time.Hour, func() { client.Close() })
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("read: %v", err)
		}
	})

	RunVirtual(t, "HTTP", func(t *testing.T) {
		server := NewHTTPServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(time.Hour) }))
		defer server.Close()

		response, err := HTTPClient().Get(server.URL)
		must(t, err)
		must(t, response.Body.Close())
	})
}
