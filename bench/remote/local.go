package remote

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

// local reads the file directly from the worker's disk (short-circuit reads), divided among the
// given number of readers. It returns only the number of bytes read that way. If the client falls
// back to gRPC, the count is too low and the caller fails the measurement.
func (b *bench) local(readers int) (int64, error) {
	before := b.localClient.Stats().BytesLocal
	errs := make([]error, readers)
	var wg sync.WaitGroup
	for i := range readers {
		wg.Go(func() { errs[i] = b.pages(int64(i), int64(readers)) })
	}
	wg.Wait()
	return b.localClient.Stats().BytesLocal - before, errors.Join(errs...)
}

// pages reads every step-th page, starting at first. The client verifies checksums, so this
// compares only the start of each page; a full comparison would cost as much as the read.
func (b *bench) pages(first, step int64) error {
	f, err := b.localClient.Open(b.ctx, string(path))
	if err != nil {
		return err
	}
	defer f.Close()
	page := make([]byte, dfs.PageSizeBytes)
	for at := first * dfs.PageSizeBytes; at < b.cfg.Bytes; at += step * dfs.PageSizeBytes {
		if _, err := f.ReadAt(page, at); err != nil {
			return err
		}
		if !bytes.HasPrefix(b.content[at:], page[:64]) {
			return fmt.Errorf("the page at %d differs from what was written", at)
		}
	}
	return nil
}
