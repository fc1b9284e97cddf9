package namespace

import (
	"reflect"
	"testing"
	"time"

	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// TestExpectedObjects checks that retries share a record, which matches only its own object.
func TestExpectedObjects(t *testing.T) {
	var all []expectedObject
	for i := range int64(1000) {
		all = withRecord(all, expectedObject{Path: "sub/f", Size: 1, From: i, Until: i + 1, Mode: 0o600})
	}
	if len(all) != 1 {
		t.Fatalf("the retries have %d records", len(all))
	}

	sub := &inodestore.Inode{Expected: expectedBelow(&inodestore.Inode{Expected: encodeExpected(all)}, "sub")}
	for e, want := range map[ufs.Entry]bool{
		{Name: "f", Size: 1, ModTime: time.Unix(500, 0)}:  true,
		{Name: "g", Size: 1, ModTime: time.Unix(500, 0)}:  false,
		{Name: "f", Size: 2, ModTime: time.Unix(500, 0)}:  false,
		{Name: "f", Size: 1, ModTime: time.Unix(2000, 0)}: false,
	} {
		if found := findExpected(sub, &e) != nil; found != want {
			t.Errorf("%+v is expected: %v, want %v", e, found, want)
		}
	}
}

// FuzzRequester checks that a decoded requester survives another round.
func FuzzRequester(f *testing.F) {
	f.Add("ann\x00root\x00red\x00blue")
	f.Fuzz(func(t *testing.T, encoded string) {
		who := DecodeRequester(encoded)
		if again := DecodeRequester(encodeRequester(who)); !reflect.DeepEqual(again, who) {
			t.Errorf("%+v became %+v", who, again)
		}
	})
}
