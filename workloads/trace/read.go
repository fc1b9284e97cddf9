// Package trace reads recorded accesses, for the comparison of eviction policies, the savings
// report, and replays on real and simulated clusters. docs/guide/traces.md describes the formats.
//
// [Load] decodes the input once and sorts it by time in a temporary file, so memory grows only with
// the number of distinct objects. [NewPlan] turns the result into operations that a file system can
// perform.
package trace

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"

	"github.com/forebay/forebay/system/host/textfile"
)

// The names of the formats.
const (
	formatS3      = "s3"
	formatIBM     = "ibm"
	formatOracle  = "oracle-general"
	formatSWIM    = "swim"
	formatCSV     = "csv"
	formatKeys    = "keys"
	formatForebay = "forebay"
)

// Formats lists the values of Options.Format.
var Formats = []string{formatS3, formatIBM, formatOracle, formatSWIM, formatCSV, formatKeys, formatForebay}

// Options say how to read a trace. The zero value detects the format.
type Options struct {
	Format string
	// Columns maps fields to the names or numbers of a table's columns, as in "key=7,time_ms=2".
	Columns string
	// First, if positive, drops what comes later than this after the earliest record.
	First time.Duration
	// Stdin is read for the path "-", which is refused if Stdin is nil.
	Stdin io.Reader
	// Progress, if not nil, receives a copy of the input, before it is decompressed.
	Progress io.Writer
}

func (o Options) check() error {
	if o.Format != "" && !slices.Contains(Formats, o.Format) {
		return fmt.Errorf("the format is %q: want one of %s", o.Format, strings.Join(Formats, ", "))
	}
	if o.Columns != "" && o.Format != "" && o.Format != formatCSV {
		return fmt.Errorf("the format %s has fixed columns: omit the format or the columns", o.Format)
	}
	if o.First < 0 {
		return fmt.Errorf("cannot read the first %v of a trace: want a positive duration", o.First)
	}
	return nil
}

// Files returns the files at and below paths, and their total size. Within a directory it skips
// hidden names.
func Files(paths []string) (files []string, bytes int64, err error) {
	for _, root := range paths {
		if root == "-" {
			files = append(files, root)
			continue
		}
		if info, err := os.Stat(root); err == nil && info.IsDir() {
			root += "/" // This makes Walk follow a link.
		}

		err := filepath.Walk(root, func(name string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}

			hidden := name != root && strings.HasPrefix(info.Name(), ".")
			if hidden && info.IsDir() {
				return filepath.SkipDir
			}
			if !hidden && !info.IsDir() {
				files = append(files, name)
				bytes += info.Size()
			}
			return nil
		})
		if err != nil {
			return nil, 0, err
		}
	}
	return files, bytes, nil
}

// Limits of the input.
const (
	maxLineBytes   = 64 << 10
	maxObjectBytes = 1 << 46 // more than any object store allows
	maxTime        = 9e9 * time.Second
	maxComments    = 16
	maxEarlyLines  = 1000
)

// record is a decoded line. Its Event has no Object yet.
type record struct {
	Event
	key string
}

// lineDecoder decodes one line. It returns errNoRecord for a header or an empty row.
type lineDecoder func(line string) (record, error)

var errNoRecord = errors.New("the line is a header or an empty row")

// reader decodes files one after another.
type reader struct {
	Options
	emit func(record) error

	raw, inflated *bufio.Reader
	text          *bufio.Reader // without a byte order mark
	format        string        // of the files so far
	comments      []string
	line          int64 // or the number of the record in a binary file
}

// readFile decodes one file, and adds the position to any error.
func (r *reader) readFile(name string) error {
	in := r.Stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	} else if in == nil {
		return errors.New("this trace cannot come from standard input: name a file")
	}

	if r.Progress != nil {
		in = io.TeeReader(in, r.Progress)
	}

	r.line = 1
	if err := r.decompress(in); err != nil {
		return fmt.Errorf("%s: %w", position(name, r.format, r.line), err)
	}
	return nil
}

func position(file, format string, line int64) string {
	if file == "-" {
		file = "standard input"
	}
	if format == formatOracle {
		return fmt.Sprintf("%s, record %d", file, line)
	}
	return fmt.Sprintf("%s, line %d", file, line)
}

func (r *reader) decompress(in io.Reader) error {
	r.raw.Reset(in)
	magic, err := r.raw.Peek(4)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return err
	case bytes.HasPrefix(magic, []byte("\x1f\x8b\x08")):
		z, err := gzip.NewReader(r.raw)
		if err != nil {
			return err
		}
		r.inflated.Reset(z)
	case string(magic) == "\x28\xb5\x2f\xfd", string(magic) == "\x50\x2a\x4d\x18": // pzstd writes the second.
		z, err := zstd.NewReader(r.raw, zstd.WithDecoderConcurrency(1))
		if err != nil {
			return err
		}
		defer z.Close()
		r.inflated.Reset(z)
	default:
		return r.decode(r.raw)
	}
	return r.decode(r.inflated)
}

func (r *reader) decode(in *bufio.Reader) error {
	if r.Format != formatOracle {
		r.text.Reset(textfile.NewReader(in))
		in = r.text
	}

	// The upper bytes of a binary record's last field are all 0x00 or 0xff. Text has neither.
	start, err := in.Peek(oracleRecordBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	binary := slices.Contains(start, 0) || slices.Contains(start, 0xff)
	if r.Format == formatOracle || (binary && r.Format == "" && r.Columns == "") {
		return r.decodeOracle(in)
	}
	return r.decodeText(in)
}

func (r *reader) decodeText(in *bufio.Reader) error {
	var decode lineDecoder
	var early []numberedLine // those that begin with "#" and precede the first other line
	for ; ; r.line++ {
		line, err := r.nextLine(in)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}

		if decode == nil && line[0] == '#' {
			if len(early) == maxEarlyLines {
				return fmt.Errorf("the first %d lines begin with #: put a header before them", maxEarlyLines)
			}
			early = append(early, numberedLine{r.line, line})
			continue
		}

		if decode == nil {
			decode, err = r.begin(line, early)
			if err != nil {
				return err
			}
		}

		if err := r.decodeLine(decode, line); err != nil {
			return err
		}
	}
}

type numberedLine struct {
	number int64
	text   string
}

// begin returns the decoder for a file, after handling the early lines that precede first. They are
// comments if first is a header, and may otherwise be rows.
func (r *reader) begin(first string, early []numberedLine) (lineDecoder, error) {
	if r.format == "" {
		for _, line := range early[:min(len(early), maxComments)] {
			r.comments = append(r.comments, strings.TrimSpace(line.text[1:]))
		}
	}

	decode, err := r.decoderFor(first)
	if err != nil {
		return nil, err
	}
	if _, err := decode(first); errors.Is(err, errNoRecord) {
		return decode, nil
	}

	firstNumber := r.line
	for _, line := range early {
		r.line = line.number
		if err := r.decodeLine(decode, line.text); err != nil {
			return nil, err
		}
	}
	r.line = firstNumber
	return decode, nil
}

// decodeLine emits the record of a line. In a table or a list of keys, a key can begin with "#". So
// such a line is a comment only if it reads like one and is no valid row.
func (r *reader) decodeLine(decode lineDecoder, line string) error {
	likeComment := line[0] == '#' && (strings.HasPrefix(line, "# ") || strings.Trim(line, "#") == "")
	isOneField := !strings.ContainsAny(line, "\t,;|")
	hasFreeKeys := r.format == formatCSV || r.format == formatKeys
	if (line[0] == '#' && !hasFreeKeys) || (likeComment && (isOneField || r.format == formatKeys)) {
		return nil
	}

	next, err := decode(line)
	switch {
	case err == nil:
		return r.emit(next)
	case errors.Is(err, errNoRecord), likeComment:
		return nil
	case line[0] == '#':
		return fmt.Errorf(`%w; a comment begins with "# "`, err)
	}
	return err
}

// nextLine returns the next line that is not blank.
func (r *reader) nextLine(in *bufio.Reader) (string, error) {
	for ; ; r.line++ {
		data, err := in.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return "", errors.New("the line is longer than 64 KiB: want one access per line")
		}
		if err != nil && (len(data) == 0 || !errors.Is(err, io.EOF)) {
			return "", err
		}

		line := strings.TrimPrefix(string(data), "\ufeff") // Files that were joined keep their marks.
		if strings.TrimSpace(line) != "" {
			return strings.TrimRight(line, "\r\n"), nil
		}
	}
}

var (
	s3Start   = regexp.MustCompile(`^\S+ \S+ \[[^]]+\] (\S+ ){3,}[A-Z0-9]+\.`)
	ibmStart  = regexp.MustCompile(`^\d+ REST\.`)
	swimStart = regexp.MustCompile(`^job\d+(\t\d+){5}`)
)

// detect returns the format of a text file that starts with line.
func (r *reader) detect(line string) string {
	switch {
	case r.Format != "":
		return r.Format
	case r.Columns != "":
		return formatCSV
	case s3Start.MatchString(line):
		return formatS3
	case ibmStart.MatchString(line):
		return formatIBM
	case swimStart.MatchString(line):
		return formatSWIM
	case strings.NewReplacer(" ", "", `"`, "").Replace(line) == forebayHeader:
		return formatForebay
	case namesKey(line):
		return formatCSV
	}
	return formatKeys
}

func (r *reader) decoderFor(first string) (lineDecoder, error) {
	if err := r.setFormat(r.detect(first)); err != nil {
		return nil, err
	}

	switch r.format {
	case formatS3:
		return decodeS3, nil
	case formatIBM:
		return decodeIBM, nil
	case formatSWIM:
		return newTable(first, "time_s=2,size=4,key=7")
	case formatCSV:
		return newTable(first, r.Columns)
	case formatForebay:
		return newForebayTable(first)
	}
	return r.decodeKey, nil
}

func (r *reader) setFormat(format string) error {
	if r.format != "" && r.format != format {
		return fmt.Errorf("this file is not in the format %s, as the earlier ones are: leave it out", r.format)
	}
	r.format = format
	return nil
}

// decodeKey decodes a line that is one key. Any text could pass for that, so unless the user has
// chosen the format, it refuses the characters that separate the fields of other formats.
func (r *reader) decodeKey(line string) (record, error) {
	key := strings.TrimSpace(line)
	foreign := r.Format == "" && strings.ContainsAny(key, ` ,;|"{}<>[]`)
	if foreign || !utf8.ValidString(key) || strings.ContainsFunc(key, unicode.IsControl) {
		return record{}, fmt.Errorf("unknown format: %.80q: %s", line, formatAdvice)
	}
	return record{Event{Op: Read, Request: Get, Length: Unknown, Size: Unknown}, key}, nil
}

var formatAdvice = "for a table, name its columns, as in --columns key=2,size=3; otherwise set --format to one of " +
	strings.Join(Formats, ", ")

// parseBytes parses a size or an offset. An empty field and "-" are Unknown.
func parseBytes(name, text string) (int64, error) {
	if text == "" || text == "-" {
		return Unknown, nil
	}

	n, err := strconv.ParseInt(strings.TrimSuffix(text, ".0"), 10, 64) // pandas writes that in a column with gaps.
	if err != nil || n < 0 || n > maxObjectBytes {
		return 0, fmt.Errorf("%s is %.40q: want 0 to %d bytes", name, text, int64(maxObjectBytes))
	}
	return n, nil
}

// parseTime parses a number of units, or a date.
func parseTime(name, text string, unit time.Duration) (time.Duration, error) {
	if n, err := strconv.ParseFloat(text, 64); err == nil && n >= 0 && n*float64(unit) < float64(maxTime) {
		whole := time.Duration(n)
		return whole*unit + time.Duration((n-float64(whole))*float64(unit)+0.5), nil
	}

	for _, layout := range []string{time.RFC3339, time.DateTime, s3TimeLayout} {
		if at, ok := parseDate(layout, text); ok {
			return at, nil
		}
	}
	return 0, fmt.Errorf("%s is %.40q: want 0 to 9 billion seconds, or an RFC 3339 date; "+
		"a column in another unit is time_ms, time_us or time_ns", name, text)
}

func parseDate(layout, text string) (time.Duration, bool) {
	date, err := time.Parse(layout, text)
	at := date.Sub(time.Unix(0, 0))
	return at, err == nil && at >= 0 && at < maxTime
}
