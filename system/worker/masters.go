package worker

import "slices"

// mastersFile is the record that holds the worker's knownMasters.
const mastersFile = "masters"

// knownMasters is what a worker remembers about the masters across a restart.
type knownMasters struct {
	Configured []string `json:"configured"`
	Known      []string `json:"known"`
}

// Masters returns the configured addresses of the masters, followed by those that the worker has
// learned. The caller must not modify them.
func (w *Worker) Masters() []string {
	addresses, _ := w.masters.finder.Masters()
	return addresses
}

// loadMasters recalls the masters that the worker knew before its restart, unless the administrator
// has configured others since.
func (w *Worker) loadMasters() {
	var saved knownMasters
	if readRecord(w.lock.FS(), w.c.Dir, mastersFile, &saved) == nil && slices.Equal(saved.Configured, w.c.Masters) {
		w.masters.finder.Remember(saved.Known)
	}
}

// saveMastersLoop records the masters whenever they change. It has its own goroutine, so that a
// slow disk does not delay heartbeats.
func (w *Worker) saveMastersLoop() {
	saved := w.Masters()
	for {
		if _, err := w.masters.learned.Recv(w.ctx); err != nil {
			return
		}

		known := w.Masters()
		if slices.Equal(known, saved) || w.lock.Check() != nil {
			continue
		}

		if err := writeRecord(w.lock.FS(), w.c.Dir, mastersFile, knownMasters{w.c.Masters, known}); err != nil {
			w.log.Warn("cannot record the masters' addresses", "directory", w.c.Dir, "error", err)
			continue
		}
		saved = known
	}
}
