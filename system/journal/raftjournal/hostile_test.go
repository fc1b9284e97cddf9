package raftjournal

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

// part is one tar entry of a handcrafted stream.
type part struct {
	name string
	kind byte // 0 for a regular file
	data string
}

func streamOf(t testing.TB, parts ...part) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, p := range parts {
		h := tarHeader(p.name, int64(len(p.data)))
		if p.kind != 0 {
			h.Typeflag, h.Linkname = p.kind, "/secret"
		}
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(p.data)); err != nil {
			t.Fatal(err)
		}
	}

	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// headOf returns the header entry with which a snapshot stream begins.
func headOf(t testing.TB, h streamHead) part {
	t.Helper()
	data, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}
	return part{name: streamHeadName, data: string(data)}
}

// checksumsOf returns the checksum entry that ends a snapshot stream whose files have the given
// contents.
func checksumsOf(contents ...string) part {
	var sums strings.Builder
	for _, c := range contents {
		fmt.Fprintf(&sums, "%08x\n", crc32.Checksum([]byte(c), castagnoli))
	}
	return part{name: streamChecksumsName, data: sums.String()}
}

// TestHostileStreams checks that a malformed stream yields a descriptive error and writes nothing
// outside its directory.
func TestHostileStreams(t *testing.T) {
	head := headOf(t, streamHead{Format: streamFormat, StateIndex: 9})
	file := part{name: "state/a", data: "aa"}
	const invalidName = "invalid file name"
	cases := map[string]struct {
		parts   []part
		wantErr string // part of the error message, or "" for a valid stream
	}{
		"valid": {
			[]part{head, file, {name: "state/b/c", data: "c"}, checksumsOf("aa", "c")}, "",
		},
		"an empty state": {[]part{head, checksumsOf()}, ""},
		"nothing":        {nil, "EOF"},
		"no head":        {[]part{file, checksumsOf("aa")}, `want "snapshot"`},
		"oversized head": {
			[]part{{name: streamHeadName, data: strings.Repeat(" ", maxHeadBytes+1)}}, `want "snapshot"`,
		},
		"malformed head": {
			[]part{{name: streamHeadName, data: "{"}, checksumsOf()}, "unsupported format",
		},
		"a newer format": {
			[]part{headOf(t, streamHead{Format: streamFormat + 1}), checksumsOf()}, "unsupported format",
		},
		"no sums":          {[]part{head, file}, "EOF"},
		"wrong checksum":   {[]part{head, file, checksumsOf("ab")}, "does not match"},
		"missing checksum": {[]part{head, file, checksumsOf()}, "does not match"},
		"extra checksum":   {[]part{head, file, checksumsOf("aa", "aa")}, "does not match"},
		"reordered checksums": {
			[]part{head, file, {name: "state/b", data: "b"}, checksumsOf("b", "aa")}, "does not match",
		},
		"oversized checksum list": {
			[]part{head, {name: streamChecksumsName, data: strings.Repeat("0", maxChecksumsBytes+1)}},
			"bytes of checksums",
		},
		"file after the checksums": {[]part{head, checksumsOf(), file}, "unexpected data"},
		"a link": {
			[]part{head, {name: "state/a", kind: tar.TypeSymlink}, checksumsOf()}, invalidName,
		},
		"a hard link": {
			[]part{head, {name: "state/a", kind: tar.TypeLink}, checksumsOf()}, invalidName,
		},
		"a directory": {
			[]part{head, {name: "state/a", kind: tar.TypeDir}, checksumsOf()}, invalidName,
		},
		"a device": {
			[]part{head, {name: "state/a", kind: tar.TypeChar}, checksumsOf()}, invalidName,
		},
		"reused file outside the directory": {
			[]part{headOf(t, streamHead{Format: streamFormat, Reused: []string{"../secret"}}), checksumsOf()},
			invalidName,
		},
		"missing reused file": {
			[]part{headOf(t, streamHead{Format: streamFormat, Reused: []string{"a"}}), checksumsOf()}, "broken/a",
		},
	}

	for _, name := range []string{
		"a", "/secret", "../secret", "state", "state//secret", "state/../secret", "state/../../secret",
		"state/a/../../../secret", "state/./a", "state/.", "state/..",
	} {
		cases["a file "+name] = struct {
			parts   []part
			wantErr string
		}{[]part{head, {name: name, data: "x"}, checksumsOf("x")}, invalidName}
	}

	for name, c := range cases {
		fs := fileSystem{vfs.NewMem()}
		makeTree(t, fs, "/", map[string][]byte{"secret": []byte("mine")})
		index, err := readStream(bytes.NewReader(streamOf(t, c.parts...)), fs, "/in/state", "/broken")
		if (c.wantErr == "" && (err != nil || index != 9)) ||
			(c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr))) {
			t.Errorf("%s: index %d, %v; want %q", name, index, err, c.wantErr)
		}

		names, _ := fs.List("/")
		names = slices.DeleteFunc(names, func(name string) bool { return name == "in" })
		if data, err := fs.readFile("/secret"); err != nil || string(data) != "mine" || len(names) != 1 {
			t.Errorf("%s: the root has %q, and the file outside has %q: %v", name, names, data, err)
		}
	}
}

// TestPeekIndex checks that peekIndex rejects files that are not backups, and returns a backup's
// stream from its beginning.
func TestPeekIndex(t *testing.T) {
	whole := streamOf(t, headOf(t, streamHead{Format: streamFormat, StateIndex: 9}), checksumsOf())
	index, stream, err := peekIndex(bytes.NewReader(whole))
	if err != nil || index != 9 {
		t.Fatalf("index %d: %v", index, err)
	}

	var all bytes.Buffer
	if _, err := all.ReadFrom(stream); err != nil || !bytes.Equal(all.Bytes(), whole) {
		t.Errorf("%d of %d bytes are left of the stream: %v", all.Len(), len(whole), err)
	}

	for name, data := range map[string][]byte{
		"nothing": nil, "a short file": whole[:2*tarBlockBytes-1], "zeros": make([]byte, 4096),
		"text":            bytes.Repeat([]byte("backup "), 500),
		"another archive": streamOf(t, part{name: "state/a", data: "a"}),
		"malformed head":  streamOf(t, part{name: streamHeadName, data: "[1]"}),
		"no state":        streamOf(t, headOf(t, streamHead{Format: streamFormat}), checksumsOf()),
	} {
		if index, _, err := peekIndex(bytes.NewReader(data)); err == nil {
			t.Errorf("%s: accepted as a backup at index %d", name, index)
		}
	}
}

// TestRestoreDirectoryStates checks that Restore never overwrites a journal, and that Open refuses
// an interrupted restore.
func TestRestoreDirectoryStates(t *testing.T) {
	for name, c := range map[string]struct {
		files          string
		vacant, starts bool
	}{
		"new directory":                {"", true, true},
		"interrupted after the marker": {restoredName, true, false},
		"interrupted after the log":    {restoredName + " log/meta", true, false},
		"interrupted in the snapshot":  {restoredName + " log/meta snapshots/1.tmp/state/a", true, false},
		"finished restore":             {restoredName + " log/meta snapshots/1/state/a", false, true},
		"a journal without snapshots":  {"lock log/meta", false, true},
		"a journal":                    {"lock log/meta snapshots/1/state/a", false, true},
		"unrelated files":              {"notes.txt", false, true},
		"a snapshot alone":             {"snapshots/1/state/a", false, true},
	} {
		fs, files := fileSystem{vfs.NewMem()}, map[string][]byte{}
		for f := range strings.FieldsSeq(c.files) {
			files[f] = nil
		}

		makeTree(t, fs, "/j", files)
		if got := canRestoreInto(fs, "/j"); got != c.vacant {
			t.Errorf("%s: canRestoreInto = %t", name, got)
		}

		err := checkRestored(fs, "/j")
		if (err == nil) != c.starts ||
			(err != nil && (!dfs.IsKind(err, dfs.Corrupted) || !strings.Contains(err.Error(), "/j"))) {
			t.Errorf("%s: checkRestored = %v", name, err)
		}
	}
}
