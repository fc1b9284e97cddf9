package dfs

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"
)

// randomize gives each field of the struct v a random value, which is zero with a chance of 1/3.
func randomize(rng *rand.Rand, v reflect.Value) {
	for _, f := range v.Fields() {
		switch n := rng.Uint64() >> rng.IntN(64); {
		case rng.IntN(3) == 0:
		case f.Type() == reflect.TypeFor[time.Time]():
			f.Set(reflect.ValueOf(time.Unix(rng.Int64N(1<<36)-1<<35, rng.Int64N(1e9)).UTC()))
		case f.CanInt():
			f.SetInt(int64(n))
		case f.CanUint():
			f.SetUint(n)
		case f.Kind() == reflect.Bool:
			f.SetBool(true)
		case f.Kind() == reflect.String:
			f.SetString(fmt.Sprintf("%0*d", rng.IntN(200), n%3))
		case f.Kind() == reflect.Map:
			f.Set(reflect.ValueOf(map[string][]byte{"": {}, "b": fmt.Append(nil, n)}))
		case f.Kind() == reflect.Pointer:
			f.Set(reflect.New(f.Type().Elem()))
			randomize(rng, f.Elem())
		default:
			randomize(rng, f)
		}
	}
}

// TestCompactKeepsEveryField also fails if FileStatus gets a field that Compact lacks.
func TestCompactKeepsEveryField(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var previous CompactStatus
	for i := range 3000 {
		s := new(FileStatus)
		randomize(rng, reflect.ValueOf(s).Elem())
		s.Path = []Path{Root, Root.Join(s.Name), Path("/mount/dir").Join(s.Name)}[i%3]
		s.Name = s.Path.Name()
		s.UfsPath = []string{s.UfsPath, s.Name, "dir/" + s.Name, "other/" + s.Name}[i%4]

		c := Compact(s)
		for _, got := range []*FileStatus{c.Status(), c.StatusAt(s.Path), c.StatusAt("/mount/dir/another")} {
			if !reflect.DeepEqual(got, s) {
				t.Fatalf("got  %+v\nwant %+v", got, s)
			}
		}
		if !c.Matches(s) || previous.Matches(s) || c.Name() != s.Name || c.Version() != (FileVersion{s.ID, s.Version}) {
			t.Fatalf("the compact form describes another status than %+v", s)
		}
		previous = c
	}

	if c := NameOnly("f"); c.Name() != "f" || c.HasStatus() || c.Status() != nil {
		t.Errorf("a name alone gives %+v", c.Status())
	}
}

// TestCompactSize checks the memory and the allocations for a typical object in S3.
func TestCompactSize(t *testing.T) {
	s := &FileStatus{
		ID: 1<<50 + 1, Version: 1<<50 + 1, Length: 110_000, Path: "/data/train/n01440764/n01440764_10026.JPEG",
		UfsPath: "train/n01440764/n01440764_10026.JPEG", ModTime: time.Unix(1e9, 0), Owner: "ann",
		Fingerprint: "0091b4e6649668d2ea9b3520c17d5b02",
	}

	c := Compact(s)
	allocations := testing.AllocsPerRun(10, func() { c.Matches(c.StatusAt(s.Path)) })
	if c.Bytes() > 96 || allocations > 1 {
		t.Errorf("%d bytes, and %v allocations to expand and compare them", c.Bytes(), allocations)
	}
}
