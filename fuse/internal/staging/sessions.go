package staging

import (
	"fmt"
	"path/filepath"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// A daemon that has created files keeps an empty file open, whose name has its cluster and its
// session. If the daemon is killed, the next mount learns from that file which session to end, and
// so does not show the unwritten files of that session until it expires.
const sessionFormat = "session-%x-%x"

// sessionFile is the file that names a daemon's session.
type sessionFile struct {
	mu   sync.Mutex
	file disk.ScratchFile // nil if there is none
	path string
	id   dfs.SessionID
}

// NoteSession records the daemon's current session. After a failure it only has to expire.
func (d *Dir) NoteSession(cluster dfs.ClusterID, id dfs.SessionID) {
	s := &d.session
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.id == id {
		return
	}
	if s.file != nil {
		_ = s.file.Close()
		_ = d.disk.Remove(s.path)
	}

	s.id = id
	s.file = nil
	s.path = filepath.Join(d.Path, fmt.Sprintf(sessionFormat, uint64(cluster), uint64(id)))
	if id == 0 {
		return
	}
	if file, err := disk.CreateScratch(d.disk, s.path); err == nil {
		s.file = file
	}
}

// EndDeadSessions calls end for each session in cluster whose daemon has died. It forgets the
// sessions for which end returns true.
func EndDeadSessions(files vfs.FS, dir string, cluster dfs.ClusterID, end func(dfs.SessionID) bool) {
	names, _ := files.List(dir)
	for _, name := range names {
		var of, id uint64
		if _, err := fmt.Sscanf(name, sessionFormat, &of, &id); err != nil || dfs.ClusterID(of) != cluster {
			continue
		}

		if path := filepath.Join(dir, name); disk.IsAbandoned(files, path) && end(dfs.SessionID(id)) {
			_ = files.Remove(path)
		}
	}
}
