package node

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/trust"
)

// An audit log takes at most auditFiles times maxAuditFileBytes of disk space.
const (
	maxAuditFileBytes = 100 << 20
	auditFiles        = 10
	// Records are written when they fill a buffer or have waited this long. A crash loses the rest.
	auditBufferBytes = 256 << 10
	auditDelay       = 100 * time.Millisecond
)

// auditFile appends records to a file. It renames a full file to NAME.1, that to NAME.2, and so on.
// If the disk fails, it drops records instead of stopping the server, and Err reports that. It is
// safe for concurrent use. Flush and Err accept a nil auditFile.
type auditFile struct {
	path     string
	maxBytes int64

	mu      sync.Mutex
	pending []byte
	timer   *time.Timer
	err     error
	lost    int // bytes
}

// openAuditLog returns the file NAME.log in dir, and a logger that writes JSON to it. Both are nil
// if dir is empty.
func openAuditLog(dir, name string) (*auditFile, *slog.Logger, error) {
	if dir == "" {
		return nil, nil, nil
	}
	f, err := openAuditFile(filepath.Join(dir, name+".log"), maxAuditFileBytes)
	if err != nil {
		return nil, nil, err
	}

	statedir.MarkFiles(dir)
	return f, slog.New(slog.NewJSONHandler(f, nil)), nil
}

func openAuditFile(path string, maxBytes int64) (*auditFile, error) {
	f := &auditFile{path: path, maxBytes: maxBytes}
	if err := f.append(nil); err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open the audit log", "",
			"%v: set security.audit to a writable directory", err)
	}
	f.timer = time.AfterFunc(auditDelay, f.Flush)
	return f, nil
}

// Write implements io.Writer. record must be a whole line.
func (f *auditFile) Write(record []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.pending) == 0 {
		f.timer.Reset(auditDelay)
	}
	f.pending = append(f.pending, record...)
	if len(f.pending) >= auditBufferBytes {
		f.flushLocked()
	}
	return len(record), nil
}

// Flush writes the pending records. The file is not kept open, so it needs no closing, and other
// programs may move it at any time.
func (f *auditFile) Flush() {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.flushLocked()
}

func (f *auditFile) flushLocked() {
	if len(f.pending) == 0 {
		return
	}
	if err := f.append(f.pending); err != nil {
		f.err, f.lost = err, f.lost+len(f.pending)
	}
	f.pending = f.pending[:0]
}

func (f *auditFile) append(records []byte) error {
	if info, err := os.Stat(f.path); err == nil && info.Size()+int64(len(records)) > f.maxBytes {
		if err := f.rotate(); err != nil {
			return err
		}
	} else if err != nil {
		_ = trust.MakeDir(filepath.Dir(f.path), 0o700) // The calls below report the error.
	}

	// The directory may be shared with other programs, and may be removed while the server runs.
	if err := trust.CheckPath(f.path); err != nil {
		return err
	}

	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}

	_, err = file.Write(records)
	return errors.Join(err, file.Close())
}

func (f *auditFile) rotate() error {
	for i := auditFiles - 2; i > 0; i-- {
		err := os.Rename(fmt.Sprintf("%s.%d", f.path, i), fmt.Sprintf("%s.%d", f.path, i+1))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.Rename(f.path, f.path+".1")
}

// Err returns an error if any records have been lost.
func (f *auditFile) Err() error {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		return nil
	}
	return fmt.Errorf("the audit log has lost %d bytes of records (%w): repair its disk, and restart the server to "+
		"clear this", f.lost, f.err)
}
