package webhdfs

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// userPrefix begins the names of the extended attributes that WebHDFS shows.
const userPrefix = "user."

// xattrName returns the parameter xattr.name.
func (r *request) xattrName() string {
	name := r.params.Get("xattr.name")
	if !strings.HasPrefix(name, userPrefix) || name == userPrefix {
		r.refuse("xattr.name", "a name that begins with "+userPrefix)
	}
	return name
}

// decodeValue decodes a value that is quoted, in hex after 0x, in base64 after 0s, or else plain
// text.
func decodeValue(text string) ([]byte, error) {
	switch prefix := strings.ToLower(text[:min(2, len(text))]); {
	case len(text) >= 2 && text[0] == '"' && text[len(text)-1] == '"':
		return []byte(text[1 : len(text)-1]), nil
	case prefix == "0x":
		return hex.DecodeString(text[2:])
	case prefix == "0s":
		return base64.StdEncoding.DecodeString(text[2:])
	}
	return []byte(text), nil
}

// encodeValue is the inverse of decodeValue, for the parameter encoding.
func encodeValue(value []byte, encoding string) string {
	switch strings.ToLower(encoding) {
	case "hex":
		return "0x" + hex.EncodeToString(value)
	case "base64":
		return "0s" + base64.StdEncoding.EncodeToString(value)
	}
	return `"` + string(value) + `"`
}

func (r *request) setXattr() (fields, error) {
	name := r.xattrName()
	flags := strings.ToUpper(r.params.Get("flag"))
	mode := client.XattrAny
	if flags == "CREATE" {
		mode = client.XattrCreate
	} else if flags == "REPLACE" {
		mode = client.XattrReplace
	}

	value, err := decodeValue(r.params.Get("xattr.value"))
	if err != nil {
		r.refuse("xattr.value", "hex digits after 0x, or base64 after 0s")
	}

	s, err := r.stat()
	if err != nil {
		return nil, err
	}
	return nil, asIOException(r.c.SetXattr(r.ctx, string(s.Path), name, value, mode))
}

// asIOException removes the kind from a NotFound or AlreadyExists error, so that Fail reports an
// IOException. Otherwise the client would conclude that the file, not the attribute, is missing or
// already exists.
func asIOException(err error) error {
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.AlreadyExists) {
		return fmt.Errorf("%s", err.Error())
	}
	return err
}

func (r *request) removeXattr() (fields, error) {
	name := r.xattrName()
	s, err := r.stat()
	if err != nil {
		return nil, err
	}
	return nil, asIOException(r.c.RemoveXattr(r.ctx, string(s.Path), name))
}

// xattrs returns the attributes of the request's path, and the sorted names of those that WebHDFS
// shows.
func (r *request) xattrs() (all map[string][]byte, names []string, err error) {
	s, err := r.stat()
	if err == nil {
		all, err = r.c.Xattrs(r.ctx, string(s.Path))
	}
	names = append([]string{}, slices.Sorted(maps.Keys(all))...)
	return all, slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, userPrefix) }), err
}

func (r *request) getXattrs() (fields, error) {
	all, names, err := r.xattrs()
	if err != nil {
		return nil, err
	}

	wanted, found := r.params["xattr.name"], []fields{}
	if len(wanted) == 0 {
		wanted = names
	}

	for _, name := range wanted {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("get the attributes of %q: there is no attribute %q", r.path, name)
		}
		found = append(found, fields{"name": name, "value": encodeValue(all[name], r.params.Get("encoding"))})
	}
	return fields{"XAttrs": found}, nil
}

func (r *request) listXattrs() (fields, error) {
	_, names, err := r.xattrs()
	list, _ := json.Marshal(names) // Strings can always be encoded.
	return fields{"XAttrNames": string(list)}, err
}
