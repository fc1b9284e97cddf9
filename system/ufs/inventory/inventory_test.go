package inventory

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

const (
	manifest = `{"sourceBucket": "b", "fileFormat": "CSV",
		"fileSchema": "Bucket, Key, VersionId, IsLatest, IsDeleteMarker, Size, LastModifiedDate, ETag",
		"files": [{"key": "b/daily/data/0.csv.gz"}, {"key": "b/daily/data/1.csv.gz"}]}`
	goodRow = `"b","a+b%2Bc","v2","true","false","5","2026-01-02T03:04:05.000Z","etag"` + "\n"
)

func compress(text string) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write([]byte(text))
	_ = w.Close()
	return b.Bytes()
}

// read returns the rows of a report with the given data files.
func read(t *testing.T, manifest string, from Position, files ...[]byte) (rows []Row, err error) {
	s := new(mem.Space).Open(host.NewReal(), "reports")
	ufstest.Put(t.Context(), t, s, "b/daily/2026-01-03T01-00Z/manifest.json", []byte(manifest))

	for i, data := range files {
		ufstest.Put(t.Context(), t, s, fmt.Sprintf("b/daily/data/%d.csv.gz", i), data)
	}

	r, err := Open(t.Context(), s, "b/daily/2026-01-03T01-00Z/manifest.json")
	if err != nil {
		return nil, err
	}

	for row, err := range r.Rows(t.Context(), from) {
		if err != nil {
			return rows, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// TestRows checks that keys are unescaped, that only current versions count, and that reading
// resumes.
func TestRows(t *testing.T) { testenv.Virtual(t, testRows) }

func testRows(t *testing.T) {
	files := [][]byte{compress(goodRow +
		`"b","old","v1","false","false","5","2026-01-02T03:04:05.000Z","etag"` + "\n" +
		`"b","deleted","v3","true","true","","2026-01-02T03:04:05.000Z",""` + "\n"),
		compress(strings.Replace(goodRow, "a+b%2Bc", "d/e", 1))}
	rows, err := read(t, manifest, Position{}, files...)
	if err != nil || len(rows) != 2 {
		t.Fatalf("%+v, %v", rows, err)
	}

	if e := rows[0].Entry; e.Name != "a b+c" || e.Size != 5 || e.Fingerprint != "etag" ||
		e.ModTime.Day() != 2 {
		t.Errorf("the first row is %+v", e)
	}
	if rest, err := read(t, manifest, rows[0].Next, files...); err != nil || len(rest) != 1 || rest[0] != rows[1] {
		t.Errorf("after the first row: %+v, %v", rest, err)
	}
}

func TestMalformedReports(t *testing.T) { testenv.Virtual(t, testMalformedReports) }

func testMalformedReports(t *testing.T) {
	good := compress(goodRow)
	for name, c := range map[string]struct {
		manifest string
		data     []byte
		want     dfs.Kind
	}{
		"not JSON":        {"hello", good, dfs.InvalidArgument},
		"Parquet":         {strings.Replace(manifest, "CSV", "Parquet", 1), good, dfs.UnsupportedFeature},
		"no ETag":         {strings.Replace(manifest, ", ETag", "", 1), good, dfs.InvalidArgument},
		"a missing file":  {strings.Replace(manifest, "1.csv", "2.csv", 1), good, dfs.NotFound},
		"not compressed":  {manifest, []byte(goodRow), dfs.InvalidArgument},
		"truncated":       {manifest, good[:len(good)-4], dfs.InvalidArgument},
		"a short row":     {manifest, compress(`"b","k"`), dfs.InvalidArgument},
		"a negative size": {manifest, compress(strings.Replace(goodRow, `"5"`, `"-5"`, 1)), dfs.InvalidArgument},
		"another bucket":  {manifest, compress(strings.Replace(goodRow, `"b"`, `"c"`, 1)), dfs.InvalidArgument},
		"a huge row":      {manifest, compress(strings.Repeat("x", 2*maxRowBytes)), dfs.InvalidArgument},
	} {
		if _, err := read(t, c.manifest, Position{}, good, c.data); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func FuzzReport(f *testing.F) {
	f.Add([]byte(manifest), goodRow)
	f.Fuzz(func(t *testing.T, manifest []byte, data string) {
		r, err := parseManifest("a/b/manifest.json", manifest)
		if err != nil {
			return
		}

		_, err = r.decode("data", strings.NewReader(data), Position{}, func(row Row, _ error) bool {
			if row.Entry.Size < 0 {
				t.Errorf("%+v", row)
			}
			return true
		})
		if err != nil && !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Error(err)
		}
	})
}
