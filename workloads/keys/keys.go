// Package keys decodes the YAML keys of workloads and experiments. It applies KEY=VALUE overrides
// from the command line, and rejects unknown keys with a list of the valid ones.
package keys

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/config"
)

// Size is a number of bytes. In YAML it is a plain number, or a number with a unit as in 64KiB. It
// is also a pflag.Value.
type Size int64

// Set parses a size.
func (s *Size) Set(text string) error {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n >= 0 {
		*s = Size(n)
		return nil
	}
	size, err := config.ParseSize(text)
	*s = Size(size)
	return err
}

// String formats the size exactly, in the decimal or binary unit that makes it shortest.
func (s Size) String() string {
	shortest := config.Size(s).String()
	for i, unit := int64(0), int64(1000); i < 4 && s > 0 && int64(s)%unit == 0; i, unit = i+1, unit*1000 {
		if text := fmt.Sprintf("%d%cB", int64(s)/unit, "KMGT"[i]); len(text) < len(shortest) {
			shortest = text
		}
	}
	return shortest
}

// Type implements pflag.Value.
func (Size) Type() string { return "size" }

// UnmarshalYAML implements yaml.Unmarshaler.
func (s *Size) UnmarshalYAML(n *yaml.Node) error { return s.Set(n.Value) }

// MarshalYAML implements yaml.Marshaler.
func (s Size) MarshalYAML() (any, error) { return s.String(), nil }

// Parse reads one YAML mapping. Empty input gives an empty map.
func Parse(r io.Reader) (map[string]any, error) {
	var values map[string]any
	d := yaml.NewDecoder(r)
	if err := d.Decode(&values); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := d.Decode(new(any)); !errors.Is(err, io.EOF) {
		return nil, errors.New("the file has more than one YAML document")
	}
	if values == nil {
		values = map[string]any{}
	}
	return values, nil
}

// Of returns the keys of a struct with yaml tags.
func Of(v any) (map[string]any, error) {
	text, err := yaml.Marshal(v)
	if err != nil {
		return nil, err
	}
	return Parse(bytes.NewReader(text))
}

// Override applies overrides of the form KEY=VALUE. VALUE is YAML. Dots in KEY select nested keys.
func Override(values map[string]any, overrides []string) error {
	for _, o := range overrides {
		key, text, ok := strings.Cut(o, "=")
		if !ok || key == "" || text == "" {
			return fmt.Errorf("%q: want KEY=VALUE", o)
		}

		var value any
		if err := yaml.Unmarshal([]byte(text), &value); err != nil {
			return fmt.Errorf("%q: %w", o, err)
		}
		if err := Set(values, key, value); err != nil {
			return fmt.Errorf("%q: %w", o, err)
		}
	}
	return nil
}

// Set stores value under key. Dots in key select nested keys, and a number before a dot selects an
// element of a list, counted from 0. A nil value removes the key.
func Set(values map[string]any, key string, value any) error {
	name, rest, nested := strings.Cut(key, ".")
	if !nested {
		values[key] = value
		if value == nil {
			delete(values, key)
		}
		return nil
	}

	if values[name] == nil {
		values[name] = map[string]any{}
	}

	below := values[name]
	if list, ok := below.([]any); ok {
		index, after, _ := strings.Cut(rest, ".")
		i, err := strconv.Atoi(index)
		if err != nil || i < 0 || i >= len(list) || after == "" {
			return fmt.Errorf("%s is a list of length %d: want %s.INDEX.KEY, counting from 0", name, len(list), name)
		}
		below, rest = list[i], after
	}

	if inner, ok := below.(map[string]any); ok {
		return Set(inner, rest, value)
	}
	return fmt.Errorf("%s has no nested keys", name)
}

// Decode stores each key in the field with that yaml tag, in one of the structs that targets point
// to. It reports all unknown keys and invalid values at once.
func Decode(values map[string]any, targets ...any) error {
	fields := map[string]reflect.Value{}
	for _, target := range targets {
		v := reflect.ValueOf(target).Elem()
		for _, f := range reflect.VisibleFields(v.Type()) {
			if name, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); name != "" && name != "-" {
				fields[name] = v.FieldByIndex(f.Index)
			}
		}
	}

	var errs []error
	for _, key := range slices.Sorted(maps.Keys(values)) {
		field, ok := fields[key]
		if !ok {
			errs = append(errs,
				fmt.Errorf("unknown key %q: want %s", key, strings.Join(slices.Sorted(maps.Keys(fields)), ", ")))
		} else if err := decodeField(values[key], field); err != nil {
			errs = append(errs, fmt.Errorf("%s is %v: %w", key, values[key], err))
		}
	}
	return errors.Join(errs...)
}

// decodeField stores value in field.
func decodeField(value any, field reflect.Value) error {
	// The YAML library would silently truncate a fraction.
	if f, ok := value.(float64); ok && (field.CanInt() || field.CanUint()) && f != float64(int64(f)) {
		return errors.New("want " + describe(field.Type()))
	}
	if nested, ok := value.(map[string]any); ok && field.Kind() == reflect.Struct {
		return Decode(nested, field.Addr().Interface()) // so that an error names the nested key
	}

	text, err := yaml.Marshal(value)
	if err != nil {
		return err
	}

	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	err = d.Decode(field.Addr().Interface())
	if errors.As(err, new(*yaml.TypeError)) {
		return errors.New("want " + describe(field.Type()))
	}
	return err
}

// describe names a type for an error message.
func describe(t reflect.Type) string {
	switch {
	case t.Name() == "Duration":
		return "a duration with a unit, such as 30ms"
	case t.Name() == "Size":
		return "a size, such as 64KiB"
	}

	switch t.Kind() {
	case reflect.Int, reflect.Uint64:
		return "a whole number"
	case reflect.Float64:
		return "a number"
	case reflect.Bool:
		return "true or false"
	case reflect.Slice:
		return "a list in brackets, each element " + describe(t.Elem())
	case reflect.Map:
		return "a mapping, each value " + describe(t.Elem())
	case reflect.Struct:
		var names []string
		for _, f := range reflect.VisibleFields(t) {
			if name, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); name != "" {
				names = append(names, name)
			}
		}
		return "a mapping with the keys " + strings.Join(names, ", ")
	}
	return "text"
}
