// Package inventory reads Amazon S3 Inventory reports in CSV format. A report is a manifest.json
// and the gzipped files that it names. The format is described at
// https://docs.aws.amazon.com/AmazonS3/latest/userguide/storage-inventory.html.
package inventory

import (
	"compress/gzip"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/ufs"
)

const op = "read inventory"

// Limits on the input.
const (
	maxManifestBytes = 32 << 20
	maxRowBytes      = 1 << 20
	maxObjectBytes   = 1 << 46 // more than S3 allows
)

// Report is an inventory of one bucket.
type Report struct {
	Bucket string // the bucket that the report describes

	store   ufs.Store
	files   []string // paths in store
	columns []string
}

// Position identifies a row of a report. The zero value is the first.
type Position struct{ File, Row int64 }

// Row is the current version of an object.
type Row struct {
	Entry ufs.Entry // Name is the whole key
	Next  Position  // the position after the row
}

// Open reads the manifest at the path manifest in store. The data files must be where S3 puts them:
// in the directory "data", beside the manifest's directory. It returns InvalidArgument for a
// malformed manifest, and UnsupportedFeature for a report in ORC or Parquet format.
func Open(ctx context.Context, store ufs.Store, manifest string) (*Report, error) {
	in, err := store.Open(ctx, manifest, 0, maxManifestBytes)
	if err != nil {
		return nil, dfs.Wrap(err, op, manifest)
	}
	defer func() { _ = in.Close() }()

	text, err := io.ReadAll(textfile.NewReader(in))
	if err != nil {
		return nil, dfs.Wrap(err, op, manifest)
	}

	r, err := parseManifest(manifest, text)
	if err == nil {
		r.store = store
	}
	return r, err
}

// parseManifest decodes the manifest whose path is name.
func parseManifest(name string, text []byte) (*Report, error) {
	var m struct {
		SourceBucket, FileFormat, FileSchema string
		Files                                []struct{ Key string }
	}
	if err := json.Unmarshal(text, &m); err != nil || m.SourceBucket == "" {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, name, "it is not the manifest.json of an S3 Inventory report")
	}
	if m.FileFormat != "CSV" {
		return nil, dfs.Errorf(dfs.UnsupportedFeature, op, name,
			"the report's format is %q: configure the inventory to produce CSV", m.FileFormat)
	}

	r := &Report{Bucket: m.SourceBucket, columns: strings.Split(strings.ReplaceAll(m.FileSchema, " ", ""), ",")}
	for _, column := range []string{"Key", "Size", "LastModifiedDate", "ETag"} {
		if !slices.Contains(r.columns, column) {
			return nil, dfs.Errorf(dfs.InvalidArgument, op, name,
				"the report has no field %s: configure the inventory to include the size, date and ETag", column)
		}
	}

	for _, f := range m.Files {
		r.files = append(r.files, path.Join(path.Dir(name), "../data", path.Base(f.Key)))
	}
	return r, nil
}

// Rows yields the objects from a position on, in the report's order, which need not be sorted. It
// omits older versions and delete markers. It stops at the first error, which is InvalidArgument
// for malformed data.
func (r *Report) Rows(ctx context.Context, from Position) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		for at := from; at.File >= 0 && at.File < int64(len(r.files)); at = (Position{File: at.File + 1}) {
			more, err := r.readFile(ctx, at, yield)
			if err != nil {
				yield(Row{}, dfs.Wrap(err, op, r.files[at.File]))
			}
			if err != nil || !more {
				return
			}
		}
	}
}

// readFile yields the rows of one data file, and returns false if yield does.
func (r *Report) readFile(ctx context.Context, from Position, yield func(Row, error) bool) (bool, error) {
	name := r.files[from.File]
	e, err := r.store.Stat(ctx, name)
	if err != nil {
		return false, err
	}

	in, err := r.store.Open(ctx, name, 0, e.Size)
	if err != nil {
		return false, err
	}
	defer func() { _ = in.Close() }()

	text, err := gzip.NewReader(in)
	if err != nil {
		return false, malformed(name, 1, err)
	}
	return r.decode(name, text, from, yield)
}

// decode yields the rows of the uncompressed data file name.
func (r *Report) decode(name string, text io.Reader, from Position, yield func(Row, error) bool) (bool, error) {
	limited := &io.LimitedReader{R: text}
	rows := csv.NewReader(limited)
	rows.ReuseRecord, rows.FieldsPerRecord = true, len(r.columns)

	for n := int64(1); ; n++ {
		limited.N = maxRowBytes
		fields, err := rows.Read()
		switch {
		case limited.N == 0:
			return false, malformed(name, n, errors.New("the row is too long"))
		case errors.Is(err, io.EOF):
			return true, nil
		case err != nil:
			return false, malformed(name, n, err)
		case n <= from.Row:
			continue
		}

		e, current, err := r.parse(fields)
		if err != nil {
			return false, malformed(name, n, err)
		}
		if current && !yield(Row{e, Position{from.File, n}}, nil) {
			return false, nil
		}
	}
}

// parse converts a row, and reports whether it is the current version of an object.
func (r *Report) parse(fields []string) (e ufs.Entry, current bool, err error) {
	var key, size, date string
	for i, value := range fields {
		switch column := r.columns[i]; {
		case column == "IsLatest" && value == "false", column == "IsDeleteMarker" && value == "true":
			return e, false, nil
		case column == "Bucket" && value != r.Bucket:
			return e, false, fmt.Errorf("it is about the bucket %q, not %q", value, r.Bucket)
		case column == "Key":
			key = value
		case column == "Size":
			size = value
		case column == "LastModifiedDate":
			date = value
		case column == "ETag":
			e.Fingerprint = strings.Trim(value, `"`)
		}
	}

	e.Name, err = url.QueryUnescape(key)
	if err != nil {
		return e, false, err
	}

	e.Size, err = strconv.ParseInt(size, 10, 64)
	if err != nil || e.Size < 0 || e.Size > maxObjectBytes {
		return e, false, fmt.Errorf("%q is not a size", size)
	}

	e.ModTime, err = time.Parse(time.RFC3339, date)
	return e, true, err
}

// malformed returns the error for a row that cannot be read. An error of the store keeps its kind.
func malformed(name string, row int64, err error) error {
	if stored := (*dfs.Error)(nil); errors.As(err, &stored) {
		return err
	}
	return dfs.Errorf(dfs.InvalidArgument, op, name, "row %d is malformed: %v", row, err)
}
