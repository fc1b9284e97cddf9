package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// checkpoint is a directory with a file for each mutant that has been swept. The empty string saves
// nothing.
type checkpoint string

// path returns the file for m. It changes with m's edits.
func (c checkpoint) path(m *mutant) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%+v", m.edits))
	return filepath.Join(string(c), fmt.Sprintf("%s-%x.json", m.Name, sum[:8]))
}

// load returns the saved result of m. A damaged file counts as missing.
func (c checkpoint) load(m *mutant) (r result, found bool) {
	if c == "" {
		return r, false
	}

	r.mutant = new(mutant)
	text, err := os.ReadFile(c.path(m))
	found = err == nil && json.Unmarshal(text, &r) == nil
	r.mutant = m // Its description may have changed.
	return r, found
}

// save records r, unless the mutant is invalid.
func (c checkpoint) save(r result) error {
	if c == "" || r.Outcome == invalid {
		return nil
	}

	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(string(c), 0o750); err != nil {
		return err
	}
	return os.WriteFile(c.path(r.mutant), text, 0o600)
}
