package scenario

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// readInOrder announces an order of shared files, and reads them in batches, as a data loader does.
// It may stop early, and then either cancels the plan or leaves it to expire.
func (u *user) readInOrder(ctx context.Context) error {
	const files, batchFiles = 16, 4
	var indexes []int
	var names []string
	for range files {
		i, ok := u.pickShared()
		if !ok {
			return nil
		}
		indexes, names = append(indexes, i), append(names, string(sharedPath(i)))
	}
	plan, err := u.c.Prefetch(ctx, slices.Values(names))
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(indexes[:files-u.rng.IntN(2)*batchFiles], batchFiles) {
		statuses := make([]*dfs.FileStatus, len(batch))
		for j, i := range batch {
			if statuses[j], err = u.c.Stat(ctx, string(sharedPath(i))); err != nil {
				return err
			}
		}
		for j, got := range u.c.ReadFiles(ctx, statuses) {
			if got.Err != nil {
				return got.Err
			} else if !bytes.Equal(got.Data, u.r.sharedContent(batch[j]).Bytes()) {
				u.r.violations.Report("contents", "client %d: a batch returned wrong bytes for %s",
					u.id, statuses[j].Path)
			}
		}
	}
	if u.rng.IntN(2) == 0 {
		_, err = u.c.CancelPrefetch(ctx, plan)
	}
	return err
}

// flush writes a file as a FUSE mount does. It creates the file empty, and then writes versions
// that each depend on the previous one, and consist of its bytes, a hole and new data. After each
// write, successful or not, the file must hold one whole version. It goes on after a failed write,
// because the next one has to cope with whatever that has left in the under store.
func (u *user) flush(ctx context.Context) (failure error) {
	u.seq++
	p, writeType := fmt.Sprintf("/flushed/%d-%d", u.id, u.seq), client.WithWriteType(u.writeType())
	base, err := u.c.CreateEmpty(ctx, p, client.WithParents(), writeType)
	if err != nil {
		return err
	}
	versions := oracle.Labels{Log: u.r.violations, Client: u.id, Path: dfs.Path(p)}
	versions.RecordWrite("", nil, nil)
	var data []byte
	for _, label := range []string{"first", "second", "third"} {
		hole := []int64{0, 100, dfs.PageSizeBytes}[u.rng.IntN(8)%3]
		tail := oracle.Content{Name: dfs.Path(p + label), Size: 1 + u.rng.Int64N(1000)}.Bytes()
		w, err := u.c.Create(ctx, p, client.WithIfVersion(base.File()), writeType)
		if err == nil {
			w.SetContentXattrs(map[string][]byte{labelXattr: []byte(label)})
			err = cmp.Or(w.WriteSource(client.Source{File: base, Length: base.Length}), w.WriteZeros(hole))
			if err == nil {
				_, err = w.Write(tail)
			}
			err = w.CloseWithError(err)
		}
		versions.RecordWrite(label, slices.Concat(data, make([]byte, hole), tail), err)
		failure = cmp.Or(failure, err)
		if base, err = u.c.Stat(ctx, p, client.WithoutSync()); err == nil {
			data, err = u.readVersion(ctx, base)
		}
		if err != nil {
			return err
		}
		versions.Check(string(base.Xattr[labelXattr]), data)
	}
	return cmp.Or(failure, u.c.Remove(ctx, p, client.RemoveOptions{}))
}
