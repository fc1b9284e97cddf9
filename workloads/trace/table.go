package trace

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// field is the meaning of a column.
type field int

const (
	keyField field = iota
	timeField
	opField
	sizeField
	offsetField
	lengthField
	numFields
)

var (
	fieldNames = map[string]field{
		"key": keyField, "path": keyField, "object": keyField, "obj_id": keyField, "object_id": keyField,
		"time": timeField, "timestamp": timeField,
		"time_s": timeField, "time_ms": timeField, "time_us": timeField, "time_ns": timeField,
		"op": opField, "operation": opField, "method": opField,
		"size": sizeField, "bytes": sizeField, "obj_size": sizeField, "object_size": sizeField,
		"size_bytes": sizeField, "size_in_bytes": sizeField, "file_size": sizeField, "filesize": sizeField,
		"offset": offsetField, "offset_bytes": offsetField, "length": lengthField, "length_bytes": lengthField,
	}
	// likeFields match the names of columns that probably hold a field, in a unit that is not known.
	likeFields = []struct {
		field
		flag string
		name *regexp.Regexp
	}{
		{sizeField, "size", regexp.MustCompile(`size|bytes`)},
		{timeField, "time_s", regexp.MustCompile(`^(time|date|ts$)|timestamp`)},
		{offsetField, "offset", regexp.MustCompile(`offset`)},
		{lengthField, "length", regexp.MustCompile(`^len(gth|$)`)},
	}
	nameGaps  = regexp.MustCompile(`[ ()\[\]_-]+`)
	timeUnits = map[string]time.Duration{
		"time_ms": time.Millisecond, "time_us": time.Microsecond, "time_ns": time.Nanosecond,
	}
	tableOps = map[string]Op{
		"read": Read, "get": Read, "gets": Read, "stat": Stat, "head": Stat, "list": List,
		"write": Write, "put": Write, "set": Write, "add": Write, "replace": Write, "cas": Write,
		"append": Append, "remove": Remove, "delete": Remove,
	}
	tableRequests = map[Op]Request{Read: Get, Stat: Head, List: ListPage, Write: Put, Append: Put, Remove: Delete}
)

// table decodes lines with separated values.
type table struct {
	separator rune
	header    string         // or ""
	width     int            // the number of columns
	columns   [numFields]int // from 1; 0 if the table lacks the field
	timeName  string
}

func separatorOf(line string) rune {
	for _, separator := range "\t,;| " {
		if strings.ContainsRune(line, separator) {
			return separator
		}
	}
	return ','
}

// quotedField matches a field in quotes. Other quotes in a table with tabs are part of the values.
var quotedField = regexp.MustCompile(`(^|\t)"([^"]|"")*"(\t|$)`)

func split(line string, separator rune) (values []string, err error) {
	switch {
	case separator == ' ':
		values = strings.Fields(line)
	case separator == '\t' && !quotedField.MatchString(line), !strings.Contains(line, `"`):
		values = strings.Split(line, string(separator))
	default:
		rows := csv.NewReader(strings.NewReader(line))
		rows.Comma = separator
		rows.TrimLeadingSpace = separator != '\t'
		values, err = rows.Read()
		if err != nil {
			return nil, fmt.Errorf("%.80q has a misplaced quote", line)
		}
	}

	for i := range values {
		values[i] = strings.TrimSpace(values[i])
	}
	return values, nil
}

// namesKey reports whether line is a header that names a column of keys.
func namesKey(line string) bool {
	separator := separatorOf(line)
	names, _ := split(strings.ToLower(line), separator)
	isKey := func(name string) bool {
		f, ok := fieldNames[plainName(name)]
		return ok && f == keyField
	}
	return slices.ContainsFunc(names, isKey) && separator != ' ' // Prose can have such a word too.
}

// plainName spells the name of a column such as "size (bytes)" with underscores.
func plainName(name string) string { return strings.Trim(nameGaps.ReplaceAllString(name, "_"), "_") }

// newTable returns a decoder for a table that starts with the line first. If columns is not empty,
// only the fields in it are read.
func newTable(first, columns string) (lineDecoder, error) {
	t := &table{separator: separatorOf(first)}
	names, err := split(strings.ToLower(first), t.separator)
	if err != nil {
		return nil, err
	}

	t.width = len(names)
	if columns == "" {
		err = t.readHeader(first, names)
	} else {
		err = t.mapColumns(first, names, columns)
	}
	if err != nil {
		return nil, err
	}

	if t.columns[keyField] == 0 {
		return nil, errors.New("no column is the key: name one, as in --columns key=2")
	}
	return t.decode, nil
}

// readHeader assigns the columns by their names. It refuses to ignore a column that seems to hold a
// missing field, because the results would be wrong.
func (t *table) readHeader(first string, names []string) error {
	t.header = first
	var unknown []string
	for i, name := range slices.Backward(names) {
		if !t.assign(plainName(name), i+1) {
			unknown = append(unknown, name)
		}
	}

	for _, like := range likeFields {
		if i := slices.IndexFunc(unknown, like.name.MatchString); i >= 0 && t.columns[like.field] == 0 {
			return fmt.Errorf("the column %.40q is unknown: if it is the %s, rename it, or else list the columns "+
				"to read, as in --columns key=%d", unknown[i], like.flag, max(t.columns[keyField], 1))
		}
	}
	return nil
}

func (t *table) mapColumns(first string, names []string, columns string) error {
	for pair := range strings.SplitSeq(strings.ToLower(columns), ",") {
		name, column, _ := strings.Cut(pair, "=")
		number, err := strconv.Atoi(column)
		if err != nil {
			t.header = first
			number = slices.Index(names, column) + 1
		}

		if column == "" || number < 1 || number > len(names) {
			return fmt.Errorf("%.80q has no column %q for the %s: want a name from the header, or 1 to %d",
				first, column, name, len(names))
		}
		if !t.assign(name, number) {
			return fmt.Errorf("unknown field %q: want key, op, size, offset, length, time_s, time_ms, time_us "+
				"or time_ns", name)
		}
	}
	return nil
}

// assign gives a field its column, and reports whether there is such a field.
func (t *table) assign(name string, column int) bool {
	f, ok := fieldNames[name]
	if ok {
		t.columns[f] = column
	}
	if f == timeField {
		t.timeName = name
	}
	return ok
}

func (t *table) decode(line string) (record, error) {
	if line == t.header || strings.Trim(line, ` "`+string(t.separator)) == "" {
		return record{}, errNoRecord
	}

	row, err := split(line, t.separator)
	if err != nil {
		return record{}, err
	}
	if len(row) != t.width {
		return record{}, fmt.Errorf("%.80q has %d columns, but the first line has %d", line, len(row), t.width)
	}

	values := [numFields]string{timeField: "0", opField: "read"}
	for f, column := range t.columns {
		if column > 0 {
			values[f] = row[column-1]
		}
	}
	return t.parse(values)
}

func (t *table) parse(values [numFields]string) (record, error) {
	op := cmp.Or(tableOps[strings.ToLower(values[opField])], s3Ops[values[opField]])
	r := record{Event{Op: op, Request: tableRequests[op]}, values[keyField]}
	if r.Request == NoRequest {
		return r, fmt.Errorf("op is %.40q: want read, stat, list, write, append or remove", values[opField])
	}
	if r.key == "" {
		return r, errors.New("the key is empty")
	}

	var errs [4]error
	r.Time, errs[0] = parseTime(t.timeName, values[timeField], cmp.Or(timeUnits[t.timeName], time.Second))
	r.Size, errs[1] = parseBytes("size", values[sizeField])
	r.Offset, errs[2] = parseBytes("offset", values[offsetField])
	r.Length, errs[3] = parseBytes("length", values[lengthField])
	if op != Read || r.Length == Unknown { // Only a range can have an unknown offset.
		r.Offset = max(r.Offset, 0)
	}

	if op == Write && r.Size == Unknown {
		r.Size = r.Length
	}
	return r, cmp.Or(errs[:]...)
}

const forebayHeader = "time_s,op,path,offset,length"

// newForebayTable is like newTable for Forebay's own format, in which keys are valid paths.
func newForebayTable(first string) (lineDecoder, error) {
	decode, err := newTable(first, "time_s=time_s,op=op,key=path,offset=offset,length=length")
	if err != nil {
		return nil, fmt.Errorf("the first line must be %s", forebayHeader)
	}

	return func(line string) (record, error) {
		r, err := decode(line)
		name := strings.TrimPrefix(r.key, "/")
		valid := fs.ValidPath(name) && name != "." && !strings.ContainsRune(name, 0)
		switch {
		case err != nil:
		case !valid && (name != "" || r.Op != List):
			err = fmt.Errorf(`path is %q: want names separated by single slashes, without "." or ".."`, r.key)
		case r.Offset != 0 && r.Op != Read:
			err = errors.New("only a read can have an offset")
		case r.Op == Read && r.Length < 1:
			err = errors.New("a read needs a length of at least 1 byte")
		}

		r.key = name
		r.Offset = max(r.Offset, 0) // In this format, an empty offset means 0.
		return r, err
	}, nil
}
