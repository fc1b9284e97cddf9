package objectstore

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestChooseStorage checks the precedence between a mount's options and what an object brings.
func TestChooseStorage(t *testing.T) {
	in := func(service, bucket, class, encryption, key string) dfs.Storage {
		return dfs.Storage{Service: service, Bucket: bucket, Class: class, Encryption: encryption, Key: key}
	}
	plain, strict := in("s3-a", "b", "", "", ""), in("s3-a", "b", "IA", "aws:kms", "mount")

	for name, test := range map[string]struct {
		defaults, wanted dfs.Storage
		want             [3]string // class, encryption and key
	}{
		"nothing":               {strict, dfs.Storage{}, [3]string{"IA", "aws:kms", "mount"}},
		"requested":             {strict, in("", "", "IR", "aws:kms", "own"), [3]string{"IR", "aws:kms", "own"}},
		"requested but weaker":  {strict, in("", "", "", "AES256", ""), [3]string{"IA", "aws:kms", "mount"}},
		"requested outside S3":  {in("gs-a", "b", "", "", ""), in("", "", "IR", "AES256", ""), [3]string{}},
		"same bucket":           {strict, in("s3-a", "b", "IR", "aws:kms", "own"), [3]string{"IR", "aws:kms", "own"}},
		"other bucket":          {plain, in("s3-a", "c", "IR", "aws:kms", "own"), [3]string{"IR", "aws:kms", "own"}},
		"other bucket, options": {strict, in("s3-a", "c", "IR", "aws:kms", "own"), [3]string{"IA", "aws:kms", "mount"}},
		"other service":         {plain, in("s3-z", "b", "IR", "aws:kms", "own"), [3]string{}},
	} {
		if s := ChooseStorage(test.defaults, test.wanted); [3]string{s.Class, s.Encryption, s.Key} != test.want {
			t.Errorf("%s: got %+v, want %q", name, s, test.want)
		}
	}
}
