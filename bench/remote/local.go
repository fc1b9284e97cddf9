package remote

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

// local reads the file past the worker, shared among readers. It counts only bytes that came that way: a client which falls back to
// streams fails the measurement.
func (b *bench) local(readers int) (int64, error) {
	before := b.near.Stats().BytesLocal
	errs := make([]error, readers)
	var wg sync.WaitGroup
	for i := range readers {
		wg.Go(func() { errs[i] = b.pages(int64(i), int64(readers)) })
	}
	wg.Wait()
	return b.near.Stats().BytesLocal - before, errors.Join(errs...)
}

// pages reads every so many pages. The client verifies all checksums; to compare more than a page's head here would cost as much as the read.
func (b *bench) pages(first, step int64) error {
	f, err := b.near.Open(b.ctx, path)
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
			return fmt.Errorf("the page at %d is not the one that was written", at)
		}
	}
	return nil
}
