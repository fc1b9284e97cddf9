package nemesis

import (
	"bufio"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/testenv"
)

// echo starts an echo server behind a proxy for master "b", and connects to it as master "a".
func echo(t *testing.T) (*Network, net.Conn, *bufio.Reader) { return echoAs(t, "b") }

// echoAs is like echo for a server with the given name.
func echoAs(t *testing.T, server string) (*Network, net.Conn, *bufio.Reader) {
	t.Helper()
	l, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(c, c); _ = c.Close() }()
		}
	}()

	n := NewNetwork(func(net.Conn) string { return "a" })
	address, err := n.Front(server, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}

	c, err := sockets.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = c.Close(), l.Close()
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n, c, bufio.NewReader(c)
}

// ping sends a line and reports whether it is echoed within the timeout.
func ping(t *testing.T, c net.Conn, r *bufio.Reader, within time.Duration) bool {
	t.Helper()
	if _, err := c.Write([]byte("x\n")); err != nil {
		t.Fatal(err)
	}
	return readEcho(c, r, within)
}

func readEcho(c net.Conn, r *bufio.Reader, within time.Duration) bool {
	_ = c.SetReadDeadline(time.Now().Add(within))
	line, err := r.ReadString('\n')
	return err == nil && line == "x\n"
}

const longWait, shortWait = 10 * time.Second, 50 * time.Millisecond

// TestCutAndHeal checks that either direction can be cut, and that buffered data is delivered
// exactly once after Heal.
func TestCutAndHeal(t *testing.T) { testenv.Virtual(t, testCutAndHeal) }

func testCutAndHeal(t *testing.T) {
	n, c, r := echo(t)
	if !ping(t, c, r, longWait) {
		t.Fatal("no echo on a healthy network")
	}

	for _, direction := range [][2]string{{"a", "b"}, {"b", "a"}} {
		n.Cut(direction[0], direction[1])
		if ping(t, c, r, shortWait) {
			t.Errorf("%v is cut but passed data", direction)
		}
		n.Heal()
		if !readEcho(c, r, longWait) || readEcho(c, r, shortWait) {
			t.Errorf("%v: buffered data was not delivered exactly once after Heal", direction)
		}
	}

	n.Cut("a", "c")
	if !ping(t, c, r, longWait) {
		t.Error("cutting an unrelated link blocked this one")
	}
}

// TestDelay checks that the round-trip time includes the delays of both directions.
func TestDelay(t *testing.T) { testenv.Virtual(t, testDelay) }

func testDelay(t *testing.T) {
	n, c, r := echo(t)
	const by = 30 * time.Millisecond
	n.Delay("a", "b", by)
	n.Delay("b", "a", by)
	start := time.Now()
	if !ping(t, c, r, longWait) || time.Since(start) < 2*by {
		t.Errorf("round trip took %v, want at least %v", time.Since(start), 2*by)
	}
}

// TestUnknownCallerRejected checks that the proxy closes connections that do not come from a
// master.
func TestUnknownCallerRejected(t *testing.T) { testenv.Virtual(t, testUnknownCallerRejected) }

func testUnknownCallerRejected(t *testing.T) {
	n := NewNetwork(func(net.Conn) string { return "" })
	defer n.Close()

	address, err := n.Front("b", "127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}

	c, err := sockets.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	_ = c.SetReadDeadline(time.Now().Add(longWait))
	if _, err := c.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("the connection stayed open: %v", err)
	}
}
