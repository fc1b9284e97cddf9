package synthetic

import (
	"math"
	"sort"
	"strconv"
	"time"

	"github.com/forebay/forebay/system/ufs"
)

// The tree has three levels of directories: projects, data sets and leaves. Only leaves hold files.
// Each directory covers a range of file numbers, and divides it among its children. All names are
// generated in ascending order, so a lookup is a binary search.
const (
	levelRoot = iota
	levelProject
	levelDataset
	levelLeaf
)

// Mean numbers of files.
const (
	projectFiles = 30_000_000
	datasetFiles = 400_000
)

// style describes the files of a data set.
type style struct {
	percent     int // of all data sets
	leafFiles   int64
	medianBytes float64
	leaf        func(b []byte, d *directory, i int64) []byte // appends the name of d's i-th child
	file        func(b []byte, d *directory, i int64) []byte // appends the name of d's i-th file
}

// styles imitates common layouts. The share of names with random parts matters most, because those
// cannot be compressed.
var styles = []style{
	{ // Images by class, as in ImageNet: n01440764/n01440764_0010026.JPEG
		percent: 35, leafFiles: 1300, medianBytes: 100e3,
		leaf: func(b []byte, d *directory, i int64) []byte { return pad(append(b, 'n'), d.spread(i, 1000), 10, 8) },
		file: func(b []byte, d *directory, i int64) []byte {
			return append(pad(append(append(b, d.name...), '_'), d.spread(i, 30), 10, 7), ".JPEG"...)
		},
	},
	{ // Speech by speaker, as in LibriSpeech: 001272/001272-00014.flac
		percent: 20, leafFiles: 120, medianBytes: 200e3,
		leaf: func(b []byte, d *directory, i int64) []byte { return pad(b, d.spread(i, 5), 10, 6) },
		file: func(b []byte, d *directory, i int64) []byte {
			return append(pad(append(append(b, d.name...), '-'), uint64(i), 10, 5), ".flac"...)
		},
	},
	{ // Logs by hour: hour=000123/events-0004512-9f3a61c2.json.gz
		percent: 20, leafFiles: 600, medianBytes: 20e3,
		leaf: func(b []byte, _ *directory, i int64) []byte { return pad(append(b, "hour="...), uint64(i), 10, 6) },
		file: func(b []byte, d *directory, i int64) []byte {
			b = pad(append(b, "events-"...), d.spread(i, 12), 10, 7)
			return append(pad(append(b, '-'), d.random(i, 5)>>32, 16, 8), ".json.gz"...)
		},
	},
	{ // Spark's output, with one job ID per partition: day=00017/part-00003-8c41e2f07a9db365.snappy.parquet
		percent: 15, leafFiles: 200, medianBytes: 30e6,
		leaf: func(b []byte, _ *directory, i int64) []byte { return pad(append(b, "day="...), uint64(i), 10, 5) },
		file: func(b []byte, d *directory, i int64) []byte {
			b = pad(append(b, "part-"...), uint64(i), 10, 5)
			return append(pad(append(b, '-'), d.seed, 16, 16), ".snappy.parquet"...)
		},
	},
	{ // Files named by a 128-bit hash: 00a3/5d41402abc4b2a76b9719d911017c592.jpg
		percent: 10, leafFiles: 1000, medianBytes: 30e3,
		leaf: func(b []byte, _ *directory, i int64) []byte { return pad(b, uint64(i), 16, 4) },
		file: func(b []byte, d *directory, i int64) []byte {
			b = pad(b, d.spread(i, math.MaxUint64/uint64(d.files)), 16, 16)
			return append(pad(b, d.random(i, 5), 16, 16), ".jpg"...)
		},
	},
}

var owners = []string{"amara", "bjorn", "chen", "etl-service", "fatima", "ingest", "kwame", "mlplatform"}

// directory is a directory of the tree. It is immutable.
type directory struct {
	key, name    string // key is the path with a trailing slash, or "" for the root
	level        int
	first, files int64
	seed         uint64
	style        *style
	owner        string
}

// random returns the n-th pseudorandom number of d's i-th entry, by the finalizer of splitmix64.
func (d *directory) random(i int64, n uint64) uint64 {
	x := d.seed + (uint64(i)*8+n+1)*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// spread returns a number that increases with i, in random steps whose mean is step.
func (d *directory) spread(i int64, step uint64) uint64 { return uint64(i)*step + d.random(i, 0)%step }

// logNormal returns a number with a median of 1 whose logarithm is about normally distributed, with
// a standard deviation of 1.
func (d *directory) logNormal(i int64) float64 {
	x := d.random(i, 1)
	sum := x&0x1fffff + x>>21&0x1fffff + x>>42&0x1fffff
	return math.Exp((float64(sum)/(1<<21) - 1.5) * 2)
}

// pad appends v with at least width digits.
func pad(b []byte, v uint64, base, width int) []byte {
	var buf [20]byte
	digits := strconv.AppendUint(buf[:0], v, base)
	for range width - len(digits) {
		b = append(b, '0')
	}
	return append(b, digits...)
}

// split returns the subdirectories of d, which must not be a leaf. Each has at least one file.
func (d *directory) split() []*directory {
	var n int64
	switch d.level {
	case levelRoot:
		n = max(d.files/projectFiles, 4)
	case levelProject:
		n = max(d.files/datasetFiles, 10)
	default:
		n = max(d.files/d.style.leafFiles, 1)
	}

	n = min(n, d.files)
	weights, total := make([]int64, n), int64(0)
	for i := range n {
		weights[i] = int64(d.logNormal(i) * 100)
		total += weights[i]
	}

	children := make([]*directory, n)
	first := d.first
	sum := int64(0)
	for i := range n {
		sum += weights[i]
		end := d.first + i + 1 + (d.files-n)*sum/total
		c := &directory{
			level: d.level + 1, first: first, files: end - first, seed: d.random(i, 2), style: d.style, owner: d.owner,
		}
		switch c.level {
		case levelProject:
			c.name = string(pad([]byte("project-"), uint64(i), 10, 3))
			c.owner = owners[c.seed%uint64(len(owners))]
		case levelDataset:
			c.name, c.style = string(pad([]byte("dataset-"), uint64(i), 10, 4)), styleOf(c.seed)
		default:
			c.name = string(d.style.leaf(nil, d, i))
		}

		c.key = d.key + c.name + "/"
		children[i] = c
		first = end
	}
	return children
}

// styleOf picks a style according to the shares.
func styleOf(random uint64) *style {
	i := 0
	for left := int(random % 100); left >= styles[i].percent; i++ {
		left -= styles[i].percent
	}
	return &styles[i]
}

// Modification times lie in the five years from firstSecond. A directory's files were written
// within an hour, in no particular order.
const (
	firstSecond = 1_600_000_000
	spanSeconds = 5 * 365 * 24 * 3600
)

// entry returns the entry of d itself.
func (d *directory) entry() ufs.Entry {
	return ufs.Entry{
		Name: d.name, Dir: true, Mode: 0o755, Owner: d.owner, Group: "research",
		ModTime: time.Unix(firstSecond+int64(d.seed%spanSeconds), 0),
	}
}

// file returns the i-th file of a leaf. Its name is its whole path.
func (d *directory) file(i int64) ufs.Entry {
	var buf [128]byte
	path := string(d.style.file(append(buf[:0], d.key...), d, i))
	size := 1 + int64(d.style.medianBytes*d.logNormal(i))
	return ufs.Entry{
		Name: path, Size: size, Mode: 0o644, Owner: d.owner, Group: "research",
		ModTime:     time.Unix(firstSecond+int64(d.seed%spanSeconds+d.random(i, 3)%3600), 0),
		Fingerprint: d.etag(i, size),
	}
}

// partBytes is the size of the parts in which the AWS CLI uploads a large file.
const partBytes = 8 << 20

// etag returns an ETag for the i-th file of a leaf, in the form that S3 gives it. Like an MD5 hash,
// it has 128 bits that cannot be compressed. A multipart upload adds the number of its parts.
func (d *directory) etag(i, size int64) string {
	var buf [40]byte
	b := pad(buf[:0], d.random(i, 6), 16, 16)
	b = pad(b, d.random(i, 7), 16, 16)
	if size >= partBytes {
		b = strconv.AppendInt(append(b, '-'), (size+partBytes-1)/partBytes, 10)
	}
	return string(b)
}

// fileAfter returns the index of the first file of a leaf whose path is greater than key.
func (d *directory) fileAfter(key string) int64 {
	if key <= d.key {
		return 0
	}
	return int64(sort.Search(int(d.files), func(i int) bool { return d.file(int64(i)).Name > key }))
}
