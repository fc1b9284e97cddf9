package hf

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"

	"github.com/forebay/forebay/system/ufs"
)

// CheckContent implements ufs.ContentChecker.
func (s *store) CheckContent(fingerprint string, length int64) ufs.ContentCheck {
	c := &contentCheck{want: fingerprint, length: length, lfs: sha256.New()}
	if len(fingerprint) == 2*sha1.Size {
		c.blob = newBlobHash(length)
	}
	return c
}

// contentCheck checks the SHA-256 of a file in LFS, or a Git object ID. If a gated repository masks
// the former, the latter is that of the file's LFS pointer.
type contentCheck struct {
	want   string
	length int64
	lfs    hash.Hash
	blob   hash.Hash // nil if want is a SHA-256
}

// newBlobHash returns the hash that gives a file's object ID in Git.
func newBlobHash(length int64) hash.Hash {
	h := sha1.New()
	fmt.Fprintf(h, "blob %d\x00", length)
	return h
}

func (c *contentCheck) Write(p []byte) (int, error) {
	if c.blob != nil {
		c.blob.Write(p)
	}
	return c.lfs.Write(p)
}

func (c *contentCheck) Matches() bool {
	if c.blob == nil {
		return c.isWanted(c.lfs)
	}

	pointer := fmt.Appendf(nil, "version https://git-lfs.github.com/spec/v1\noid sha256:%x\nsize %d\n",
		c.lfs.Sum(nil), c.length)
	pointerBlob := newBlobHash(int64(len(pointer)))
	pointerBlob.Write(pointer)
	return c.isWanted(c.blob) || c.isWanted(pointerBlob)
}

func (c *contentCheck) isWanted(h hash.Hash) bool { return hex.EncodeToString(h.Sum(nil)) == c.want }
