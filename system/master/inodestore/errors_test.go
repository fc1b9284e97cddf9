package inodestore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/forebay/forebay/system/dfs"
)

// TestErrorRemedies checks the error kind and the advice in the message for corruption, a full disk
// and missing permissions. Only a corruption error may advise moving the directory away.
func TestErrorRemedies(t *testing.T) {
	const away = "move the directory away"
	damaged := pebble.ErrCorruption
	for _, tt := range []struct {
		name     string
		err      error
		opening  bool
		kind     dfs.Kind
		wantText string
	}{
		{"damaged table", damaged, false, dfs.Corrupted, away},
		{"damaged table, wrapped", fmt.Errorf("read: %w", damaged), false, dfs.Corrupted, away},
		{"full disk", fmt.Errorf("write: %w", syscall.ENOSPC), false, dfs.NoSpace, "free space"},
		{"full disk at the start", syscall.ENOSPC, true, dfs.NoSpace, "free space"},
		{"a file that is no store", errors.New("bad magic"), true, dfs.Corrupted, away},
		{"no permission at the start", &fs.PathError{Op: "open", Path: "x", Err: syscall.EACCES}, true, 0,
			"permission denied"},
		{"read-only at the start", syscall.EROFS, true, 0, "read-only"},
	} {
		convert := func(err error) error { return diskError(err, "flush", "/state") }
		if tt.opening {
			convert = func(err error) error { return openError(err, "/state") }
		}

		err := convert(tt.err)
		if err == nil || (tt.kind != 0 && !dfs.IsKind(err, tt.kind)) || !strings.Contains(err.Error(), tt.wantText) ||
			!strings.Contains(err.Error(), "/state") {
			t.Errorf("%s: %v", tt.name, err)
		}
		if strings.Contains(fmt.Sprint(err), away) != (tt.wantText == away) {
			t.Errorf("%s: the advice is wrong: %v", tt.name, err)
		}
	}

	if diskError(nil, "flush", "/state") != nil {
		t.Error("nil became an error")
	}
}

// TestPebbleLogger checks that informational messages appear only at debug level, that errors
// always appear, and that Fatalf panics with the reason.
func TestPebbleLogger(t *testing.T) {
	for _, level := range []slog.Level{slog.LevelInfo, slog.LevelDebug} {
		var out bytes.Buffer
		l := pebbleLogger{to: slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level}))}
		l.Infof("compacted %d", 5)
		if got := strings.Contains(out.String(), "pebble: compacted 5"); got != (level == slog.LevelDebug) {
			t.Errorf("at level %v, informational message logged: %v", level, got)
		}
		l.Errorf("lost %s", "x")
		if !strings.Contains(out.String(), "pebble: lost x") {
			t.Errorf("the error was not logged: %s", &out)
		}
	}

	for _, l := range []pebble.Logger{pebbleLogger{to: slog.New(slog.DiscardHandler)}, silentLogger{}} {
		func() {
			defer func() {
				if r := recover(); !strings.Contains(fmt.Sprint(r), "manifest 7") {
					t.Errorf("%T: Fatalf returned, or panicked with %v", l, r)
				}
			}()
			l.Infof("nothing")
			l.Fatalf("manifest %d", 7)
		}()
	}
}

// TestDefaults checks that zero options take their defaults, and that a negative size disables the
// cache.
func TestDefaults(t *testing.T) {
	o := Options{}.withDefaults()
	if o.InodeCacheBytes != 256<<20 || o.BlockCacheBytes != 256<<20 || o.MemTableBytes != 64<<20 ||
		o.CompactionTasks != 1 || o.Logger == nil {
		t.Errorf("%+v", o)
	}

	none := Options{InodeCacheBytes: -1, CompactionTasks: -4}.withDefaults()
	if none.InodeCacheBytes != -1 || none.CompactionTasks != 1 {
		t.Errorf("%+v", none)
	}

	if po := o.pebble(nil, nil); po.Levels[len(po.Levels)-1].FilterPolicy != pebble.NoFilterPolicy ||
		po.Levels[0].FilterPolicy == pebble.NoFilterPolicy || !po.DisableWAL {
		t.Errorf("unexpected Pebble options:\n%s", po)
	}
}
