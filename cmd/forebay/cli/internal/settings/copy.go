package settings

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/host/userenv"
)

// A Copy is a private copy of the configuration file that this build can always load, even if the
// original is rewritten for a newer build. It is safe for concurrent use.
type Copy struct {
	mu       sync.Mutex
	original Loader
	path     string
}

// UseCopy makes conf and its ConnectionFlags use a copy of the configuration file, at path. The
// caller must call Update before Load.
func (conf *Loader) UseCopy(path string) *Copy {
	c := &Copy{original: *conf, path: path}
	conf.Flags.Config = path
	return c
}

// Update copies the original file without the keys that this build does not know, and returns those
// keys. If the rest is invalid, Update returns an error and keeps the previous copy.
func (c *Copy) Update() (unknown []string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.original.checkFiles(""); err != nil {
		return nil, err
	}

	named := cmp.Or(c.original.Flags.Config, userenv.Lookup(c.original.Environ, "FOREBAY_CONFIG"))
	file := cmp.Or(named, config.DefaultFile)
	text, err := textfile.Read(file)
	if named == "" && errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	if err == nil {
		unknown, err = c.replace(text)
	}
	if err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "copy the configuration", file, "%v", err)
	}
	return unknown, nil
}

func (c *Copy) replace(text []byte) (unknown []string, err error) {
	var document yaml.Node
	if yaml.Unmarshal(text, &document) == nil && len(document.Content) > 0 { // Load reports bad syntax.
		unknown = removeUnknown(document.Content[0], "", config.Keys())
	}

	if len(unknown) > 0 {
		text, err = yaml.Marshal(&document)
		if err != nil {
			return nil, err
		}
	}

	trial := c.original
	trial.Flags.Config = c.path + ".new"
	defer os.Remove(trial.Flags.Config)

	if err := os.WriteFile(trial.Flags.Config, text, 0o600); err != nil {
		return nil, err
	}
	if _, err := trial.Load(nil); err != nil {
		return nil, err
	}
	return unknown, os.Rename(trial.Flags.Config, c.path)
}

// removeUnknown removes the unknown keys from a section whose keys begin with prefix, and returns
// them.
func removeUnknown(section *yaml.Node, prefix string, known []config.Setting) (unknown []string) {
	if section.Kind != yaml.MappingNode {
		return nil
	}

	var kept []*yaml.Node
	for entry := range slices.Chunk(section.Content, 2) {
		key := prefix + entry[0].Value
		if slices.ContainsFunc(known, func(s config.Setting) bool { return strings.HasPrefix(s.Key+".", key+".") }) {
			kept = append(kept, entry...)
			unknown = append(unknown, removeUnknown(entry[1], key+".", known)...)
		} else {
			unknown = append(unknown, key)
		}
	}

	section.Content = kept
	return unknown
}
