package supervisor

import (
	"os"
	"testing"
)

func TestNotifyReady(t *testing.T) {
	l, err := listenForReady()
	if err != nil {
		t.Fatal(err)
	}

	environ := append(os.Environ(), l.variable())
	NotifyReady(environ)
	<-l.notified

	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	NotifyReady(environ) // A restarted daemon must not block.
}
