package ops

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// readInOrder announces an order of shared files, and reads them in batches, as a data loader does.
// It may stop early, and then either cancels the plan or leaves it to expire.
func readInOrder(ctx context.Context, u *user.User) error {
	const files, batchFiles = 16, 4
	var indexes []int
	var names []string
	for range files {
		i, ok := u.PickShared()
		if !ok {
			return nil
		}
		indexes, names = append(indexes, i), append(names, string(spec.SharedPath(i)))
	}

	plan, err := u.Client.Prefetch(ctx, slices.Values(names))
	if err != nil {
		return err
	}

	for batch := range slices.Chunk(indexes[:files-u.Rand.IntN(2)*batchFiles], batchFiles) {
		statuses := make([]*dfs.FileStatus, len(batch))
		for j, i := range batch {
			statuses[j], err = u.Client.Stat(ctx, string(spec.SharedPath(i)))
			if err != nil {
				return err
			}
		}

		for j, got := range u.Client.ReadFiles(ctx, statuses) {
			if got.Err != nil {
				return got.Err
			} else if !bytes.Equal(got.Data, u.Run.SharedContent(batch[j]).Bytes()) {
				u.Run.Violations.Report("contents", "client %d: a batch returned wrong bytes for %s",
					u.ID, statuses[j].Path)
			}
		}
	}

	if u.Rand.IntN(2) == 0 {
		_, err = u.Client.CancelPrefetch(ctx, plan)
	}
	return err
}

// flush creates an empty file, and then writes versions as the flushes of a FUSE mount do. Each
// depends on the previous one, and consists of its bytes, a hole and new data. After each write,
// successful or not, the file must hold one whole version. It goes on after a failed write, because
// the next one has to cope with whatever that has left in the under store.
func flush(ctx context.Context, u *user.User) (failure error) {
	u.Seq++
	p := fmt.Sprintf("/flushed/%d-%d", u.ID, u.Seq)
	writeType := client.WithWriteType(u.WriteType())
	base, err := u.Client.CreateEmpty(ctx, p, client.WithParents(), writeType)
	if err != nil {
		return err
	}

	versions := oracle.Labels{Log: u.Run.Violations, Client: u.ID, Path: dfs.Path(p)}
	versions.RecordWrite("", nil, nil)

	var data []byte
	for _, label := range []string{"first", "second", "third"} {
		hole := []int64{0, 100, dfs.PageSizeBytes}[u.Rand.IntN(8)%3]
		tail := oracle.Content{Name: dfs.Path(p + label), Size: 1 + u.Rand.Int64N(1000)}.Bytes()
		w, err := u.Client.Create(ctx, p, client.WithIfVersion(base.File()), writeType)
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
		base, err = u.Client.Stat(ctx, p, client.WithoutSync())
		if err == nil {
			data, err = readVersion(ctx, u, base)
		}
		if err != nil {
			return err
		}
		versions.Check(string(base.Xattr[labelXattr]), data)
	}
	return cmp.Or(failure, u.Client.Remove(ctx, p, client.RemoveOptions{}))
}
