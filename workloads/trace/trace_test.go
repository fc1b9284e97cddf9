package trace

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

var (
	opNames      = strings.Fields("other read stat missing list tree write append remove part copy")
	requestNames = strings.Fields("free GET HEAD LIST PUT DELETE")
)

// describe returns the operations of a trace as text. It fails the test if one is impossible.
func describe(t *testing.T, path string, o Options) (lines []string, _ error) {
	t.Helper()
	log, err := Load(t.Context(), []string{path}, o)
	if err != nil {
		return nil, err
	}

	p, err := NewPlan(t.Context(), log)
	if err != nil {
		return nil, err
	}

	for o, err := range p.All() {
		name := p.Files[o.Object].Name
		outside := o.Op == Read && (o.Offset < 0 || o.Length < 0 || o.Offset+o.Length > o.Size)
		if err != nil || outside || o.Time < 0 || !fs.ValidPath(name) {
			t.Fatalf("%+v on %q: %v", o, name, err)
		}

		line := fmt.Sprint(o.Time, " ", requestNames[o.Request], " ", opNames[o.Op])
		switch o.Op {
		case Other, Part, Copy:
		case List, ListTree:
			line += fmt.Sprint(" ", p.Listed(o))
		case Read:
			line += fmt.Sprintf(" %s %d+%d/%d", name, o.Offset, o.Length, o.Size)
		default:
			line += fmt.Sprint(" ", name, " ", o.Size)
		}
		lines = append(lines, line)
	}
	return lines, nil
}

func s3Log(bucket string, second int, request string) string {
	return fmt.Sprintf(`79a5 %s [06/Feb/2019:00:00:%02d +0000] 192.0.2.3 arn:aws:iam::1:user/a 3E57 %s 7 - `+
		`"http://x/?a"" "Mozilla "5.0" 200 - 1 2 (X11)" - s9lz= SigV4 AES AuthHeader host TLSv1.2 - - new`+"\n",
		bucket, second, request)
}

var s3Requests = [][2]string{
	{`REST.GET.OBJECT d/a%2520b "GET /d/a%20b HTTP/1.1" 200 - 90 90`, "GET read b/d/a b 0+90/90"},
	{`REST.GET.OBJECT d/a%20b "GET /d/a b?x=" y" HTTP/1.1" 206 - 40 90`, "GET read b/d/a b 0+40/90"},
	{`REST.GET.OBJECT d/a%20b "GET /" 206 - 50 90`, "GET read b/d/a b 40+50/90"},
	{`REST.GET.OBJECT d/a%20b "GET /" 304 - - 90`, "GET stat b/d/a b 90"},
	{`REST.GET.OBJECT d/a%20b "GET /?versionId=v1 HTTP/1.1" 200 - 7 7`, "GET read b/d/a b@v1 0+7/7"},
	{`REST.GET.OBJECT x "GET /" 403 AccessDenied 243 -`, "GET other"},
	{`REST.HEAD.OBJECT x "HEAD /" 404 NoSuchKey 280 -`, "HEAD missing b/x 0"},
	{`REST.PUT.OBJECT x "PUT /" 200 - - 5`, "PUT write b/x 5"},
	{`REST.POST.UPLOADS x "POST /" 200 - 300 -`, "PUT part"},
	{`REST.PUT.PART x "PUT /" 200 - - 6`, "PUT part"},
	{`REST.PUT.PART x "PUT /" 200 - - 2`, "PUT part"},
	{`REST.POST.UPLOAD x "POST /" 200 - 300 -`, "PUT write b/x 8"},
	{`REST.COPY.OBJECT_GET y - 200 - - 8`, "free other"},
	{`REST.COPY.OBJECT x "PUT /" 200 - 234 8`, "PUT copy"},
	{`REST.GET.OBJECT x "GET /" 200 - 8 8`, "GET read b/x@5 0+8/8"},
	{`REST.POST.MULTI_OBJECT_DELETE - "POST /?delete" 200 - 99 -`, "DELETE other"},
	{`BATCH.DELETE.OBJECT x - 204 - - -`, "free remove b/x 8"},
	{`REST.DELETE.OBJECT x "DELETE /" 204 - - -`, "DELETE missing b/x 8"},
	{`S3.EXPIRE.OBJECT z "-" - - - 4096`, "free other"},
	{`REST.GET.BUCKET - "GET /?prefix=d%2Fa&delimiter=%2F HTTP/1.1" 200 - 500 -`, "LIST list [b/d]"},
	{`REST.GET.BUCKET - "GET /?list-type=2 HTTP/1.1" 200 - 500 -`, "LIST tree [b b/d]"},
	{`REST.GET.BUCKET - "GET /?continuation-token=t HTTP/1.1" 200 - 500 -`, "LIST other"},
	{`REST.GET.VERSIONING - "GET /?versioning HTTP/1.1" 200 - 113 -`, "GET other"},
	{`S3.COMPUTE.OBJECT.CHECKSUM z - - - - 4096`, "free other"},
	{`REST.GET.OBJECT %2522 "GET /" HTTP/1.1" 403 AccessDenied 243 -`, "GET other"},
	{"REST.HEAD.OBJECT %25BD \"HEAD /\xbd\xff HTTP/1.1\" 403 AccessDenied 243 -", "HEAD other"},
}

func compress(text string, how int) string {
	var b bytes.Buffer
	var w io.WriteCloser = gzip.NewWriter(&b)
	switch how % 3 {
	case 0:
		return text
	case 1:
		w, _ = zstd.NewWriter(&b)
	}

	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.String()
}

// TestS3Directory checks each kind of request, in compressed files that are not in order.
func TestS3Directory(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		name = filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}

	var want []string
	for i, r := range s3Requests {
		write(fmt.Sprint(i%4, "/", 99-i), compress(s3Log("b", 5+i, r[0]), i))
		want = append(want, fmt.Sprint(i, "s ", r[1]))
	}
	write(".DS_Store", "\x00")
	write("empty", "")

	if got, err := describe(t, dir, Options{}); err != nil || !slices.Equal(got, want) {
		t.Errorf("%v\n%s", err, strings.Join(got, "\n"))
	}
	if got, err := describe(t, dir, Options{First: 2 * time.Second}); err != nil || !slices.Equal(got, want[:2]) {
		t.Errorf("the first two seconds: %q, %v", got, err)
	}

	write("notes", "\nhello")
	if _, err := describe(t, dir, Options{}); err == nil || !strings.Contains(err.Error(), "notes, line 2") {
		t.Errorf("a foreign file: %v", err)
	}
}

func oracle(second uint32, object uint64, size uint32, next int64) string {
	var b []byte
	for _, value := range []any{second, object, size, next} {
		b, _ = binary.Append(b, binary.LittleEndian, value)
	}
	return string(b)
}

var validTraces = []struct{ text, columns, want string }{
	{s3Log("b", 0, s3Requests[7][0]) + s3Log("c", 0, s3Requests[7][0]), "", "0s PUT write b/x 5; 0s PUT write c/x 5"},
	{strings.Replace(s3Log("b", 0, s3Requests[7][0]), "user/a", "user/CloudFront Origin Access Identity E2", 1), "",
		"0s PUT write b/x 5"},
	{"10 REST.GET.OBJECT a 9 2 4\n12 REST.GET.OBJECT e 0 0 -1\n13 REST.DELETE.OBJECT a \n", "",
		"0s GET read a 2+3/9; 2ms GET read e 0+0/0; 3ms DELETE remove a 9"},
	{oracle(4, 7, 9, 2) + oracle(4, 7, 9, -1) + oracle(5, 8, 1, -1), "",
		"0s GET read 7 0+9/9; 500ms GET read 7 0+9/9; 1s GET read 8 0+1/1"},
	{"job0\t1\t1\t22\t0\t19\tinputPath1\t\t\n", "", "0s GET read inputPath1 0+22/22"},
	{"\ufeffBytes,Key,other\r\n# a remark\n\n7,\"a,b\",x\r\n8,\"a,b\",y", "",
		"0s GET read a,b 0+7/7; 0s GET read a,b@1 0+8/8"},
	{"url;at\na;2026-01-01T00:00:01.5Z\na/b;2026-01-01 00:00:00", "key=url,time=at",
		"0s GET read a/b 0+1/1; 1.5s GET read a@0 0+1/1"},
	{"0,k,4,30,1,set,0\n2,k,4,30,1,get,0", "time_ms=1,key=2,size=4,op=6", "0s PUT write k 30; 2ms GET read k 0+30/30"},
	{"key,size,length\na,9,4\na,9,4\na,9,", "", "0s GET read a 0+4/9; 0s GET read a 4+4/9; 0s GET read a 0+9/9"},
	{"#about\nkey,size_bytes\n#a,5\n# b,6\n# c, d\n,\n", "", "0s GET read #a 0+5/5; 0s GET read # b 0+6/6"},
	{"# about\n#a,5\nb,6", "key=1,size=2", "0s GET read #a 0+5/5; 0s GET read b 0+6/6"},
	{"#a\n# about\nb\n#a", "", "0s GET read #a 0+1/1; 0s GET read b 0+1/1; 0s GET read #a 0+1/1"},
	{"\"Key\"\t\"Size (bytes)\"\n\"a\"\t5", "", "0s GET read a 0+5/5"},
	{"\xff\xfek\x00e\x00y\x00\r\x00\n\x00a\x00", "", "0s GET read a 0+1/1"},
	{"key,size\na,5.0", "", "0s GET read a 0+5/5"},
	{"1  k 5", "key=2,size=3", "0s GET read k 0+5/5"},
	{"a\na", "", "0s GET read a 0+1/1; 0s GET read a 0+1/1"},
	{forebayHeader + "\n0,list,/,,\n0,append,/a,,2\n1,read,a,4,5", "",
		"0s LIST list [.]; 0s PUT append a 9; 1s GET read a 4+5/9"},
}

// TestFormats checks that each format is detected and decoded.
func TestFormats(t *testing.T) {
	for _, test := range validTraces {
		got, err := describe(t, "-", Options{Stdin: strings.NewReader(test.text), Columns: test.columns})
		if err != nil || strings.Join(got, "; ") != test.want {
			t.Errorf("%q: %q, %v", test.text, got, err)
		}
	}
}

// TestRefused checks that foreign and damaged input is an error with its position.
func TestRefused(t *testing.T) {
	s3 := s3Log("b", 0, s3Requests[0][0])
	zipped := compress(s3+s3, 2)
	for _, test := range [][2]string{
		{"0,q:q:1:8WTf,17,213,4,get,0", "line 1: unknown"},                     // Twitter
		{"128166372003061629,hm,1,Read,383496192,32768,90", "line 1: unknown"}, // MSR
		{"relative_unix\thashed_path_query\n0\t83", "line 1: unknown"},         // Wikipedia
		{"1 7 100\n1 7 100", "line 1: unknown"},
		{`{"key":"a","size":1}`, "line 1: unknown"},
		{`::1 - - [10/Oct/2000:13:55:36 -0700] "GET /a HTTP/1.0" 200 2326`, "line 1: unknown"},
		{"1:a\n2:a", "line 1: unknown"},
		{"a\na\nb c", "line 3: unknown"},
		{"BZh91AY&SY\x8a\x01", "line 1: unknown"},
		{"logs/" + strings.Repeat("\x00", 43), "record 1: unknown"}, // tar
		{strings.Repeat("a\x00\n\x00", 12), "record 1: unknown"},    // UTF-16
		{oracle(1, 1, 1, -1) + "x", "record 2"},
		{s3[:strings.Index(s3, "0 7 -")], "line 1: not an S3"},
		{s3 + s3[:120], "line 2: not an S3"},
		{s3 + strings.Replace(s3, "Feb", "Fbe", 1), "line 2: the time"},
		{zipped[:len(zipped)-4], "line 3: unexpected EOF"},
		{"1 REST.GET.OBJECT a 9 5 2", "line 1: the range"},
		{"job0\t1\t1\t22\t0\t19", "has no column"},
		{"key,size\na,1\nb,-5", "line 3: size"},
		{"key,size\na", "line 2"},
		{"key,size\n#a,x", "line 2: size"},
		{"key,size_kb\na,1", `"size_kb" is unknown`},
		{"key,time\na,1700000000000", "time_ms"},
		{"", "no operations"},
	} {
		_, err := describe(t, "-", Options{Stdin: strings.NewReader(test[0])})
		if err == nil || !strings.Contains(err.Error(), test[1]) {
			t.Errorf("%q: %v, want %q", test[0], err, test[1])
		}
	}
}

// TestSorter checks that a long trace leaves memory, and comes back in a stable order.
func TestSorter(t *testing.T) {
	for _, n := range []int64{9, 10, 1005} {
		r := rand.New(rand.NewPCG(1, 1))
		s := sorter{runEvents: 10}
		var want, got []Event
		for i := range n {
			want = append(want, Event{time.Duration(r.IntN(50)), Write, Put, r.Int32(), Unknown, 2, r.Int64(), 4, 5, i})
			if err := s.add(want[i]); err != nil || len(s.pending) > 10 {
				t.Fatalf("%d events in memory, %v", len(s.pending), err)
			}
		}

		slices.SortStableFunc(want, func(a, b Event) int { return int(a.Time - b.Time) })
		err := errors.Join(s.finish(), s.each(func(e Event) bool { got = append(got, e); return true }), s.close())
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%d events differ after sorting: %v", n, err)
		}
	}
}

// FuzzLoad checks that each decoder, and detection, yields an error or possible operations.
func FuzzLoad(f *testing.F) {
	formats := append([]string{""}, Formats...)
	for i, test := range validTraces {
		f.Add(compress(test.text, i), uint8(0), test.columns)
		for format := range formats {
			f.Add(test.text, uint8(format), test.columns)
		}
	}
	for _, r := range s3Requests {
		f.Add(s3Log("b", 0, r[0]), uint8(0), "")
	}

	f.Fuzz(func(t *testing.T, text string, format uint8, columns string) {
		_, _ = describe(t, "-",
			Options{Stdin: strings.NewReader(text), Format: formats[int(format)%len(formats)], Columns: columns})
	})
}
