package supervisor

import (
	"crypto/rand"
	"net"
	"strings"
	"time"
)

// readyVariable holds the socket on which Background waits for the daemon, as in sd_notify(3), and
// a secret to send there. The mount starts to answer earlier, while the daemon still accesses it
// and an unmount would fail.
const readyVariable = "_FOREBAY_READY"

// NotifyReady tells Background that the mount is set up. It does nothing in a foreground mount.
func NotifyReady(environ []string) {
	for _, entry := range environ {
		value, ok := strings.CutPrefix(entry, readyVariable+"=")
		if !ok {
			continue
		}

		// Errors are normal: nothing listens any more when a daemon is restarted.
		name, secret, _ := strings.Cut(value, " ")
		if conn, err := net.Dial("unixgram", name); err == nil {
			_ = conn.SetDeadline(time.Now().Add(time.Minute))
			_, _ = conn.Write([]byte(secret))
			_ = conn.Close()
		}
	}
}

// readyListener receives the message of NotifyReady.
type readyListener struct {
	net.PacketConn
	secret   string // needed because any user can write to the socket
	notified chan struct{}
}

func listenForReady() (*readyListener, error) {
	conn, err := net.ListenPacket("unixgram", "@forebay-ready-"+rand.Text())
	if err != nil {
		return nil, err
	}

	l := &readyListener{PacketConn: conn, secret: rand.Text(), notified: make(chan struct{})}
	go l.receive()
	return l, nil
}

// variable returns the entry for the daemon's environment.
func (l *readyListener) variable() string {
	return readyVariable + "=" + l.LocalAddr().String() + " " + l.secret
}

// receive closes l.notified when the secret arrives, unless l is closed first.
func (l *readyListener) receive() {
	for message := make([]byte, len(l.secret)); string(message) != l.secret; {
		if _, _, err := l.ReadFrom(message); err != nil {
			return
		}
	}
	close(l.notified)
}
