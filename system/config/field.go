package config

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// field is one configuration key and its value in a Config. The Config struct is the only list of
// keys; all sources and listings are derived from it.
type field struct {
	key    string        // "master.journal.dir"
	doc    string        // a one-line description
	secret bool          // mask the whole value
	value  reflect.Value // settable
}

var (
	durationType = reflect.TypeFor[time.Duration]()
	sizeType     = reflect.TypeFor[Size]()
	listType     = reflect.TypeFor[[]string]()
	tiersType    = reflect.TypeFor[[]Tier]()
)

// fields returns c's keys in declaration order.
func fields(c *Config) []field { return walk(reflect.ValueOf(c).Elem(), "") }

// walk returns the leaf fields of the struct v. Their values alias v.
func walk(v reflect.Value, prefix string) (all []field) {
	t := v.Type()
	for i := range t.NumField() {
		f := t.Field(i)
		key := prefix + f.Tag.Get("yaml")
		if f.Type.Kind() == reflect.Struct {
			all = append(all, walk(v.Field(i), key+".")...)
			continue
		}
		all = append(all, field{key: key, doc: f.Tag.Get("doc"), secret: f.Tag.Get("secret") != "", value: v.Field(i)})
	}
	return all
}

// EnvironmentName returns the environment variable for a key: "master.journal.dir" becomes
// FOREBAY_MASTER_JOURNAL_DIR.
func EnvironmentName(key string) string {
	return "FOREBAY_" + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(key))
}

// kind describes the values that the field accepts, for error messages.
func (f field) kind() string {
	switch f.value.Type() {
	case durationType:
		return "a duration with a unit, such as 500ms"
	case sizeType:
		return "a size with a unit, such as 64MiB"
	case listType:
		return "a list"
	case tiersType:
		return "a list of tiers: name, dir, capacity"
	}

	switch f.value.Kind() {
	case reflect.Int:
		return "a whole number"
	case reflect.Float64:
		return "a number"
	case reflect.Bool:
		return "true or false"
	}
	return "a text"
}

// set parses text into the field. On error, the field is unchanged. Secrets are masked in the error
// message.
func (f field) set(text string) error {
	parsed, err := f.parse(text)
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "set", f.key, "%q is not %s", f.redact(text), f.kind())
	}
	f.value.Set(reflect.ValueOf(parsed).Convert(f.value.Type()))
	return nil
}

// parse parses text and returns a value that is convertible to the field's type.
func (f field) parse(text string) (any, error) {
	switch f.value.Type() {
	case durationType:
		return time.ParseDuration(text)
	case sizeType:
		return ParseSize(text)
	case listType:
		return splitList(text), nil
	case tiersType:
		return parseTiers(text)
	}

	switch f.value.Kind() {
	case reflect.Int:
		return strconv.Atoi(text)
	case reflect.Float64:
		return strconv.ParseFloat(text, 64)
	case reflect.Bool:
		return strconv.ParseBool(text)
	case reflect.String:
		return text, nil
	}
	// Config has a field of an unsupported type.
	panic(fmt.Sprintf("config: key %s has unsupported type %s", f.key, f.value.Type()))
}

// redact returns text with secrets masked, for listings and errors.
func (f field) redact(text string) string {
	if f.secret && text != "" {
		return masked
	}
	return MaskURI(text)
}

// String returns the value, including secrets, in the form that set accepts. List entries and tier
// directories that contain commas do not round-trip.
func (f field) String() string {
	switch v := f.value.Interface().(type) {
	case []string:
		return strings.Join(v, ",")
	case []Tier:
		var parts []string
		for _, t := range v {
			parts = append(parts, fmt.Sprintf("%s:%s:%v", t.Name, t.Dir, t.Capacity))
		}
		return strings.Join(parts, ",")
	default:
		return fmt.Sprint(v)
	}
}

// splitList splits a comma-separated list, trimming spaces and dropping empty entries.
func splitList(text string) []string {
	var list []string
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			list = append(list, part)
		}
	}
	return list
}

// parseTiers parses "NAME:DIR:CAPACITY,...". A directory may contain colons but not commas.
func parseTiers(text string) ([]Tier, error) {
	var tiers []Tier
	for _, part := range splitList(text) {
		first := strings.Index(part, ":")
		last := strings.LastIndex(part, ":")
		if first == last {
			return nil, dfs.Errorf(dfs.InvalidArgument, "parse tier", part, "want NAME:DIR:CAPACITY")
		}
		capacity, err := ParseSize(part[last+1:])
		if err != nil {
			return nil, err
		}
		tiers = append(tiers, Tier{Name: part[:first], Dir: part[first+1 : last], Capacity: capacity})
	}
	return tiers, nil
}

// nearest returns the first of keys with the smallest edit distance to text, or "" if keys is
// empty.
func nearest(text string, keys []string) string {
	best, bestDistance := "", -1
	for _, key := range keys {
		if d := distance(text, key); bestDistance < 0 || d < bestDistance {
			best, bestDistance = key, d
		}
	}
	return best
}

// distance returns the Levenshtein distance between a and b, in bytes.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
