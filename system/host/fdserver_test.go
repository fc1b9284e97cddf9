//go:build e2e

package host

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"
)

// startFDServer returns a server and the path of a test file.
func startFDServer(t testing.TB) (FDServer, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "f")
	server, err := NewReal().NewFDServer(func(string) error { return nil })
	if err := errors.Join(err, os.WriteFile(path, []byte("content"), 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	return server, path
}

// tryToken opens and closes a file.
func tryToken(path string, token []byte) error {
	file, err := NewReal().OpenWithToken(path, token)
	if err != nil {
		return err
	}
	return file.Close()
}

func accepted(path string, token []byte) bool { return tryToken(path, token) == nil }

// TestToken checks that a passed descriptor is read-only, is close-on-exec, and outlives the
// server.
func TestToken(t *testing.T) {
	server, path := startFDServer(t)
	file, err := NewReal().OpenWithToken(path, server.Token(path))
	if err := errors.Join(err, server.Close()); err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	if accepted(path, server.Token(path)) {
		t.Error("a closed server accepted a token")
	}
	if got, err := io.ReadAll(io.NewSectionReader(file, 0, 100)); string(got) != "content" {
		t.Errorf("read %q: %v", got, err)
	}
	if _, err := file.(*os.File).WriteString("x"); !errors.Is(err, syscall.EBADF) {
		t.Errorf("write: %v", err)
	}
	if flags, _, _ := syscall.Syscall(syscall.SYS_FCNTL, file.(*os.File).Fd(), syscall.F_GETFD,
		0); flags&syscall.FD_CLOEXEC == 0 {
		t.Error("the descriptor is not close-on-exec")
	}
}

// TestTokensRejected checks that a token opens only its own file, and that changing any byte
// invalidates it.
func TestTokensRejected(t *testing.T) {
	server, path := startFDServer(t)
	another, other := startFDServer(t)
	if err := os.Symlink(other, path+".link"); err != nil {
		t.Fatal(err)
	}

	good := server.Token(path)
	for name, tt := range map[string]struct {
		path  string
		token []byte
	}{
		"another file":   {other, good},
		"none":           {path, nil},
		"short":          {path, good[:len(good)-1]},
		"another issuer": {path, append(another.Token(path)[:tokenPart], good[tokenPart:]...)},
		"gone":           {path + ".gone", server.Token(path + ".gone")},
		"a link":         {path + ".link", server.Token(path + ".link")},
	} {
		if accepted(tt.path, tt.token) {
			t.Errorf("%s: the token was accepted", name)
		}
	}

	for i := range good {
		forged := bytes.Clone(good)
		forged[i]++
		if accepted(path, forged) {
			t.Errorf("a change of byte %d was not detected", i)
		}
	}

	if err := tryToken(path, good); err != nil {
		t.Errorf("the valid token: %v", err)
	}
}

// TestImpostor checks that a descriptor from another process that has bound the server's name is
// rejected and closed.
func TestImpostor(t *testing.T) {
	server, path := startFDServer(t)
	token := server.Token(path)
	_ = server.Close()
	listener, err := net.ListenUnix("unix", socketOf(token))
	r, w, failed := os.Pipe()
	if err := errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	defer r.Close()

	go func() {
		defer w.Close()
		if conn, err := listener.AcceptUnix(); err == nil {
			defer conn.Close()
			clientMAC := make([]byte, maxTokenPath)
			_, _ = conn.Read(clientMAC)
			_, _, _ = conn.WriteMsgUnix(clientMAC[tokenPart:2*tokenPart], syscall.UnixRights(int(w.Fd())), nil)
		}
	}()

	if accepted(path, token) {
		t.Error("the impostor's file was accepted")
	}
	if _, err := r.Read(make([]byte, 1)); err != io.EOF { // EOF arrives when the last copy of w is closed.
		t.Error(err)
	}
}

// TestIdleClients checks that connections that send nothing do not block other clients, as long as
// one of the server's handler goroutines is free.
func TestIdleClients(t *testing.T) {
	server, path := startFDServer(t)
	for range fdHandlers - 1 {
		conn, err := net.DialUnix("unix", nil, socketOf(server.Token(path)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}

	var holders sync.WaitGroup
	for range 3 * fdHandlers {
		holders.Go(func() {
			if err := tryToken(path, server.Token(path)); err != nil {
				t.Error(err)
			}
		})
	}
	holders.Wait()
}

// TestReplyBeforeClose checks that no reply is lost when the server's close races with the client's
// read. With SOCK_SEQPACKET and more threads than cores, about one reply in 50,000 was.
func TestReplyBeforeClose(t *testing.T) {
	if testing.Short() {
		t.Skip("makes 120,000 requests")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4 * runtime.NumCPU()))

	server, path := startFDServer(t)
	var clients sync.WaitGroup
	for range 6 {
		clients.Go(func() {
			timeouts := 0
			for range 20_000 {
				start := time.Now()
				err := tryToken(path, server.Token(path))
				if time.Since(start) >= fdTimeout && timeouts < 10 { // A busy machine can cause a few.
					timeouts++
				} else if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	clients.Wait()
}

// FuzzFDServer checks that an unsigned request gets no response.
func FuzzFDServer(f *testing.F) {
	server, path := startFDServer(f)
	f.Add([]byte("x"))
	f.Add(append(make([]byte, 2*tokenPart), path...))
	f.Add(make([]byte, 3*maxTokenPath))

	f.Fuzz(func(t *testing.T, request []byte) {
		conn, err := net.DialUnix("unix", nil, socketOf(server.Token(path)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = conn.Write(request)
		_ = conn.CloseWrite()
		if n, control, _, _, _ := conn.ReadMsgUnix(make([]byte, 64), make([]byte, 64)); n > 0 || control > 0 {
			t.Errorf("%d bytes and %d of descriptors", n, control)
		}
	})
}

// TestFDServerCheck checks that a valid token is refused if the server's check fails.
func TestFDServerCheck(t *testing.T) {
	_, path := startFDServer(t)
	server, err := NewReal().NewFDServer(func(string) error { return os.ErrPermission })
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	if _, err := NewReal().OpenWithToken(path, server.Token(path)); !errors.Is(err, errTokenRejected) {
		t.Errorf("got %v, want a rejection", err)
	}
}
