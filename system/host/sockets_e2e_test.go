//go:build e2e

package host_test

import (
	"net"
	"os"
	"runtime"
	"testing"

	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/testenv"
)

// TestClosedSocketHasNoOwner checks that a caller who has hung up is not taken for root, which is
// what the kernel reports for such a socket.
func TestClosedSocketHasNoOwner(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux")
	}

	if testenv.IsVirtual() {
		t.Fatal("real time is taken for virtual")
	}

	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Logf("skipped: %v", err)
			continue
		}
		defer l.Close()

		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()

		from, to := client.LocalAddr().(*net.TCPAddr), server.LocalAddr().(*net.TCPAddr)
		if uid, err := sockets.Default.Owner(from, to); uid != os.Geteuid() || err != nil {
			t.Errorf("%s: the open socket belongs to %d (%v)", address, uid, err)
		}
		if uid, err := sockets.Default.Owner(to, nil); uid != os.Geteuid() || err != nil {
			t.Errorf("%s: the listener belongs to %d (%v)", address, uid, err)
		}

		_ = client.Close()
		if uid, err := sockets.Default.Owner(from, to); err == nil {
			t.Errorf("%s: the closed socket belongs to %d", address, uid)
		}
	}
}
