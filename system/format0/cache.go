package format0

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// CacheRecord has what the record of a standalone mount's cache has only in format 1.
type CacheRecord struct {
	Options   string
	Principal string
	StoreID   string
	Shared    bool
}

var (
	// A principal of format 0 ends with the store's ID, if it has one.
	principalWithID = regexp.MustCompile(`^(?:[0-9a-f]{64}|no credentials)(.+)$`)
	metadataOption  = regexp.MustCompile(`^[a-z_]+=`)
)

// ReadCacheRecord reports whether the text of a mount.json has format 0, and returns the fields
// that it lacks. With them, the next mount keeps the cache's modes, pins and links.
func ReadCacheRecord(text []byte) (r CacheRecord, isFormat0 bool) {
	var old struct {
		Store      string
		AccessID   *string
		Principals map[string]string
	}
	if json.Unmarshal(text, &old) != nil || old.AccessID == nil {
		return r, false
	}

	r.Principal = old.Principals[old.Store]
	if match := principalWithID.FindStringSubmatch(r.Principal); match != nil {
		r.StoreID = match[1]
	}

	parts := strings.Split(strings.TrimPrefix(*old.AccessID, r.Principal), ", ")
	r.Shared = slices.Contains(parts, "shared")
	options := slices.DeleteFunc(parts, func(part string) bool { return !metadataOption.MatchString(part) })
	r.Options = fmt.Sprint(options)
	return r, true
}
