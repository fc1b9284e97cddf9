package config

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
)

// yaml applies the contents of a YAML file. It walks the nodes instead of decoding into Config, so
// that errors can give line numbers and suggest keys, and so that a duration requires a unit. It
// must not panic on any input.
func (l *loader) yaml(path string, text []byte) error {
	for i, line := range textfile.Lines(text) { // The decoder's error names no line.
		if err := textfile.CheckLine(i+1, line); err != nil {
			return dfs.Errorf(dfs.InvalidArgument, "configure", path, "%v", err)
		}
	}

	var document, second yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return dfs.Errorf(dfs.InvalidArgument, "configure", path, "it is not YAML: %v", err)
	}

	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) {
		// A second document would be silently ignored.
		return dfs.Errorf(dfs.InvalidArgument, "configure", path,
			"it is malformed or has more than one YAML document: remove any extra --- separator")
	}

	if len(document.Content) == 0 {
		return nil // The file is empty.
	}
	return l.node(path, "", document.Content[0])
}

// node applies the value or section at key, which is "" for the whole document. It descends only
// into known keys, which bounds the recursion even with self-referencing anchors.
func (l *loader) node(path, key string, n *yaml.Node) error {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}

	at := position(path, n.Line)
	f, isKey := l.byKey[key]
	switch {
	case isKey:
		return l.value(at, f, n)
	case n.Kind == yaml.MappingNode:
		return l.mapping(path, key, n)
	case n.Tag == "!!null":
		return nil // an empty section
	case key == "":
		return dfs.Errorf(dfs.InvalidArgument, "configure", at,
			"want sections with keys, such as master: {address: ...}")
	case !l.isSection(key):
		return l.unknown(key, at)
	}
	return dfs.Errorf(dfs.InvalidArgument, "configure", at, "%s: want a section with keys below it", key)
}

// mapping applies a section's entries, rejecting duplicate and unknown keys.
func (l *loader) mapping(path, prefix string, n *yaml.Node) error {
	seen := make(map[string]bool)
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, value := n.Content[i], n.Content[i+1]
		key := strings.TrimPrefix(prefix+"."+name.Value, ".")
		at := position(path, name.Line)
		if seen[key] {
			return dfs.Errorf(dfs.InvalidArgument, "configure", at, "%s: it is set twice: remove one", key)
		}

		seen[key] = true
		if _, ok := l.byKey[key]; !ok && !l.isSection(key) {
			return l.unknown(key, at)
		}
		if err := l.node(path, key, value); err != nil {
			return err
		}
	}
	return nil
}

// isSection reports whether key has keys below it.
func (l *loader) isSection(key string) bool {
	for _, k := range l.keys {
		if strings.HasPrefix(k, key+".") {
			return true
		}
	}
	return false
}

// value sets one key from a scalar or a sequence. It rejects null, whose meaning would be
// ambiguous.
func (l *loader) value(at string, f field, n *yaml.Node) error {
	wrong := dfs.Errorf(dfs.InvalidArgument, "configure", at, "%s: want %s", f.key, f.kind())
	switch {
	case n.Kind == yaml.ScalarNode && n.Tag == "!!null":
		return wrong
	case n.Kind == yaml.ScalarNode:
		return l.set(f.key, n.Value, at)
	case n.Kind != yaml.SequenceNode || f.value.Kind() != reflect.Slice:
		return wrong
	}

	var err error
	if f.value.Type() == tiersType {
		err = l.tiers(at, f, n)
	} else {
		err = l.list(f, n, wrong)
	}

	if err == nil {
		l.loaded.origins[f.key] = at
	}
	return err
}

// list sets a list from a sequence. Entries may contain commas, and an empty sequence clears the
// default.
func (l *loader) list(f field, n *yaml.Node, wrong error) error {
	list := []string{}
	for _, entry := range n.Content {
		if entry.Kind != yaml.ScalarNode {
			return wrong
		}
		list = append(list, entry.Value)
	}
	f.value.Set(reflect.ValueOf(list))
	return nil
}

// tiers sets the tiers from a sequence of mappings. A missing capacity is left at 0, which check
// rejects.
func (l *loader) tiers(at string, f field, n *yaml.Node) error {
	path := at[:strings.LastIndexByte(at, ':')]
	tiers := []Tier{}
	for _, entry := range n.Content {
		var t Tier
		names := []string{"name", "dir", "capacity"}
		seen := make(map[string]bool)
		for i := 0; i+1 < len(entry.Content); i += 2 {
			name, text := entry.Content[i].Value, entry.Content[i+1].Value
			var err error
			switch {
			case seen[name]:
				err = dfs.Errorf(dfs.InvalidArgument, "configure", "", "%s is set twice: remove one", name)
			case name == "name":
				t.Name = text
			case name == "dir":
				t.Dir = text
			case name == "capacity":
				t.Capacity, err = ParseSize(text)
			default:
				err = dfs.Errorf(dfs.InvalidArgument, "configure", "", "there is no key %s; the nearest is %s",
					name, nearest(name, names))
			}

			seen[name] = true
			if err != nil {
				return dfs.Errorf(dfs.InvalidArgument, "configure", position(path, entry.Content[i].Line), "%s: %s",
					f.key, dfs.DetailOf(err))
			}
		}

		if t.Name == "" || t.Dir == "" {
			return dfs.Errorf(dfs.InvalidArgument, "configure", position(path, entry.Line), "%s: want %s",
				f.key, f.kind())
		}
		tiers = append(tiers, t)
	}

	f.value.Set(reflect.ValueOf(tiers))
	return nil
}
