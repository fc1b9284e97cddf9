package ops

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// This file has the operations that gateways add to the cluster. The gateways themselves are not
// simulated.

// labelXattr is the content attribute that compose sets, as a gateway sets an ETag.
const labelXattr = dfs.ContentXattrPrefix + "label"

// compose writes a file that begins with ranges of shared files, as the completion of a multipart
// upload does. It then appends to that file from itself, and finally overwrites it without a label.
// After each step, successful or not, the file's bytes and label must both be those of one write.
func compose(ctx context.Context, u *user.User) error {
	i, ok := u.PickShared()
	if !ok {
		return nil
	}

	source, err := u.Client.Stat(ctx, string(spec.SharedPath(i)))
	if err != nil {
		return err
	}

	u.Seq++
	p := fmt.Sprintf("/composed/%d-%d", u.ID, u.Seq)
	data := u.Run.SharedContent(i).Bytes()
	versions := oracle.Labels{Log: u.Run.Violations, Client: u.ID, Path: dfs.Path(p)}
	for _, label := range []string{"composed", "appended", ""} {
		var sources []client.Source
		var want []byte
		for n := 1 + u.Rand.IntN(3); n > 0 && label != "" && source.Length > 0; n-- {
			offset := u.Rand.Int64N(source.Length)
			s := client.Source{
				File: source, Offset: offset, Length: u.Rand.Int64N(min(source.Length-offset, 100_000) + 1),
			}
			sources, want = append(sources, s), append(want, data[offset:offset+s.Length]...)
		}

		tail := oracle.Content{Name: dfs.Path(p + label), Size: u.Rand.Int64N(1000)}.Bytes()
		data = append(want, tail...)
		failure := writeLabeled(ctx, u, p, label, sources, tail)
		versions.RecordWrite(label, data, failure)
		source, err = u.Client.Stat(ctx, p, client.WithoutSync())
		if err != nil || !source.Completed {
			return err
		}

		got, err := readVersion(ctx, u, source)
		if err == nil {
			versions.Check(string(source.Xattr[labelXattr]), got)
		}
		if failure != nil || err != nil {
			return cmp.Or(failure, err)
		}
	}
	return u.Client.Remove(ctx, p, client.RemoveOptions{})
}

// writeLabeled replaces the file at p with the sources and tail.
func writeLabeled(ctx context.Context, u *user.User, p, label string, sources []client.Source, tail []byte) error {
	w, err := u.Client.Create(ctx, p, client.WithParents(), client.WithOverwrite(), client.WithSources(sources...),
		client.WithWriteType(u.WriteType()), client.WithAtomic())
	if err != nil {
		return err
	}
	if label != "" {
		w.SetContentXattrs(map[string][]byte{labelXattr: []byte(label)})
	}
	_, err = w.Write(tail)
	return w.CloseWithError(err)
}

// record creates, replaces and removes a gateway record of its own, and reads it after each step.
func record(ctx context.Context, u *user.User) error {
	u.Seq++
	records := admin.For(u.Client).Records(proto.RecordKind_RECORD_KIND_UPLOAD)
	key := fmt.Sprintf("%d-%d.", u.ID, u.Seq)
	for _, want := range [][]byte{[]byte("first"), []byte("second"), nil} {
		var err error
		if want != nil {
			err = records.Put(ctx, key, want)
		} else {
			err = records.Remove(ctx, key)
		}

		u.CheckExactlyOnce("change record", dfs.Path(key), err)
		if err != nil {
			return err
		}

		got, err := records.Get(ctx, key)
		if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return err
		} else if !bytes.Equal(got, want) {
			u.Run.Violations.Report("acknowledged", "client %d: the record %s is %q, want %q", u.ID, key, got, want)
		}
	}
	return nil
}
