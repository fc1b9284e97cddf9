package supervisor

import (
	"crypto/rand"
	"net"
	"strings"
	"time"
)

// readyVariable names the socket on which Background waits for the daemon, as in sd_notify(3). That
// the mount answers is not enough: a starting daemon uses its own mount, so an unmount would fail,
// and it cannot be resumed yet.
const readyVariable = "_FOREBAY_READY_SOCKET"

// NotifyReady tells Background, if that has started this process or its supervisor, that the mount
// is set up.
func NotifyReady(environ []string) {
	for _, entry := range environ {
		name, ok := strings.CutPrefix(entry, readyVariable+"=")
		if !ok {
			continue
		}

		// Errors are normal: nothing listens any more when a daemon is restarted.
		if conn, err := net.Dial("unixgram", name); err == nil {
			_ = conn.SetDeadline(time.Now().Add(time.Minute))
			_, _ = conn.Write([]byte{1})
			_ = conn.Close()
		}
	}
}

// readyListener receives the message of NotifyReady.
type readyListener struct {
	net.PacketConn
	notified chan struct{}
}

func listenForReady() (*readyListener, error) {
	conn, err := net.ListenPacket("unixgram", "@forebay-ready-"+rand.Text())
	if err != nil {
		return nil, err
	}

	l := &readyListener{PacketConn: conn, notified: make(chan struct{}, 1)}
	go l.receive()
	return l, nil
}

// receive signals each message until l is closed.
func (l *readyListener) receive() {
	for message := make([]byte, 1); ; {
		if _, _, err := l.ReadFrom(message); err != nil {
			return
		}

		select {
		case l.notified <- struct{}{}:
		default:
		}
	}
}
