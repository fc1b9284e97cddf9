//go:build e2e

package format0

import (
	"testing"

	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
)

// FuzzEntry also covers the decoders of inodes and records, which entries contain.
func FuzzEntry(f *testing.F) {
	m := masterOn(savedDisk(f, "format-0", "/journal"), false)
	stopped, err := raftjournal.OpenStopped(m.Host, m.JournalDir, m.Log)
	must(f, err)
	must(f, stopped.Entries(func(e journal.Entry) error {
		f.Add(e.Data)
		return nil
	}))
	must(f, stopped.Close())

	f.Fuzz(func(t *testing.T, data []byte) {
		if converted, err := (linkTargets{}).convertEntry(data); err == nil {
			_, err = decodeEntry(converted)
			must(t, err)
		}
	})
}
