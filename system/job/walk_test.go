package job

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

func TestCompareIsTheOrderOfWalks(t *testing.T) {
	order := []dfs.Path{"/", "/a", "/a/b", "/a/b/c", "/a/c", "/a b", "/a-b", "/a-b/a", "/a0", "/ab", "/é"}
	for i, a := range order {
		for j, b := range order {
			if got, want := Compare(a, b), min(max(i-j, -1), 1); got != want {
				t.Errorf("Compare(%q, %q) = %d, want %d", a, b, got, want)
			}
		}
	}
}

// TestPatterns checks which paths a pattern includes and which directories its walk enters.
func TestPatterns(t *testing.T) {
	for _, test := range []struct {
		pattern, from string
		takes, enters []dfs.Path
		not           []dfs.Path // neither included nor entered
	}{
		{"/data/*.csv", "/data", []dfs.Path{"/data/a.csv", "/data/dir.csv/x/y"}, []dfs.Path{"/", "/data"},
			[]dfs.Path{"/data/a", "/x/a.csv"}},
		{"/d/[ab]/x?", "/d", []dfs.Path{"/d/a/x1", "/d/b/x2/deep"}, []dfs.Path{"/d/a"},
			[]dfs.Path{"/d/c", "/d/a/x", "/d/a/y1"}},
		{`/d/a\*`, "/d", []dfs.Path{"/d/a*"}, []dfs.Path{"/d"}, []dfs.Path{"/d/ab"}},
		{"/*/x", "/", []dfs.Path{"/a/x"}, []dfs.Path{"/a"}, []dfs.Path{"/a/y"}},
	} {
		root, err := RootOf(test.pattern)
		if err != nil || root.Path != test.from {
			t.Errorf("%s begins at %v, %v; want %s", test.pattern, root, err, test.from)
			continue
		}

		for _, p := range slices.Concat(test.takes, test.enters, test.not) {
			if got, want := Includes(root, p), slices.Contains(test.takes, p); got != want {
				t.Errorf("Includes(%s, %s) = %v", test.pattern, p, got)
			}
			if got, want := MayContain(root, p), !slices.Contains(test.not, p); got != want {
				t.Errorf("MayContain(%s, %s) = %v", test.pattern, p, got)
			}
		}
	}

	if _, err := RootOf("/data/[a"); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("RootOf with an unclosed bracket = %v, want InvalidArgument", err)
	}
	if all := (&proto.JobRoot{Path: "/x"}); !Includes(all, "/x/y") || !MayContain(all, "/x") {
		t.Error("a root without a pattern does not match every path below it")
	}
}

// TestCheck checks that invalid jobs are rejected.
func TestCheck(t *testing.T) {
	for _, test := range []struct {
		name string
		spec *proto.JobSpec
		want dfs.Kind // Unknown means no error
	}{
		{"load", &proto.JobSpec{Kind: Load, Paths: []string{"/a", "/b/*"}}, dfs.Unknown},
		{"copy", &proto.JobSpec{Kind: Copy, Paths: []string{"/a"}, Target: "/ab"}, dfs.Unknown},
		{"no kind", &proto.JobSpec{Paths: []string{"/a"}}, dfs.InvalidArgument},
		{"no message", nil, dfs.InvalidArgument},
		{"no path", &proto.JobSpec{Kind: Load}, dfs.InvalidArgument},
		{"relative path", &proto.JobSpec{Kind: Load, Paths: []string{"a"}}, dfs.InvalidArgument},
		{"many paths", &proto.JobSpec{Kind: Load, Paths: make([]string, MaxPaths+1)}, dfs.InvalidArgument},
		{"negative replicas", &proto.JobSpec{Kind: Load, Paths: []string{"/a"}, Replicas: -1}, dfs.InvalidArgument},
		{"target of a load", &proto.JobSpec{Kind: Load, Paths: []string{"/a"}, Target: "/b"}, dfs.InvalidArgument},
		{"no target", &proto.JobSpec{Kind: Copy, Paths: []string{"/a"}}, dfs.InvalidArgument},
		{"two sources", &proto.JobSpec{Kind: Copy, Paths: []string{"/a", "/b"}, Target: "/c"}, dfs.InvalidArgument},
		{"into itself", &proto.JobSpec{Kind: Move, Paths: []string{"/a"}, Target: "/a/b"}, dfs.InvalidArgument},
		{"onto itself", &proto.JobSpec{Kind: Move, Paths: []string{"/a/"}, Target: "/a"}, dfs.InvalidArgument},
		{"over its parent", &proto.JobSpec{Kind: Move, Paths: []string{"/a/b"}, Target: "/a"}, dfs.InvalidArgument},
		{"the root", &proto.JobSpec{Kind: Copy, Paths: []string{"/"}, Target: "/a"}, dfs.InvalidArgument},
		{"to the root", &proto.JobSpec{Kind: Copy, Paths: []string{"/a"}, Target: "/"}, dfs.InvalidArgument},
		{"into itself via ..", &proto.JobSpec{Kind: Copy, Paths: []string{"/a"}, Target: "/b/../a/x"},
			dfs.InvalidArgument},
		{"all flags", &proto.JobSpec{
			Kind: Copy, Paths: []string{"/a"}, Target: "/b", Delete: true, Verify: true, DryRun: true,
		}, dfs.Unknown},
		{"move with Delete", &proto.JobSpec{Kind: Move, Paths: []string{"/a"}, Target: "/b", Delete: true},
			dfs.InvalidArgument},
		{"load with Verify", &proto.JobSpec{Kind: Load, Paths: []string{"/a"}, Verify: true}, dfs.InvalidArgument},
		{"free with DryRun", &proto.JobSpec{Kind: Free, Paths: []string{"/a"}, DryRun: true},
			dfs.InvalidArgument},
		{"metadata", &proto.JobSpec{Kind: Load, Paths: []string{"/a"}, MetadataOnly: true}, dfs.Unknown},
		{"move with MetadataOnly",
			&proto.JobSpec{Kind: Move, Paths: []string{"/a"}, Target: "/b", MetadataOnly: true}, dfs.InvalidArgument},
		{"system-only kind Repair", &proto.JobSpec{Kind: Repair, Paths: []string{"/a"}}, dfs.InvalidArgument},
		{"system-only kind Enforce", &proto.JobSpec{Kind: Enforce, Paths: []string{"/a"}}, dfs.InvalidArgument},
	} {
		if err := Check(test.spec); (err != nil || test.want != dfs.Unknown) && !dfs.IsKind(err, test.want) {
			t.Errorf("%s: %v", test.name, err)
		}
	}

	spec := &proto.JobSpec{Paths: []string{"/a/b"}, Target: "/x"}
	if got := []dfs.Path{
		TargetOf(spec, "/a/b"), TargetOf(spec, "/a/b/c/d"),
	}; !slices.Equal(got, []dfs.Path{"/x", "/x/c/d"}) {
		t.Errorf("targets %v", got)
	}
}

// TestListing checks that the tasks made from a directory walk are bounded in files and bytes,
// cover contiguous ranges, and never span two of the job's starting paths.
func TestListing(t *testing.T) {
	l := NewListing(nil, &proto.JobRange{After: "/before"})
	add := func(path dfs.Path, typ dfs.FileType, length int64) bool {
		return l.Add(&dfs.FileStatus{Path: path, Type: typ, Length: length})
	}
	add("/d", dfs.TypeDirectory, 0)
	add("/d/large", dfs.TypeFile, TaskBytes+1)

	for i := range TaskFiles.Default + 1 {
		add(dfs.Path("/e").Join(string(rune('a'+i))), dfs.TypeFile, 1)
	}

	l.NextRoot()
	add("/x", dfs.TypeFile, 5)

	tasks, next := l.Found()
	var files []int64
	after := "/before"
	for i, task := range tasks {
		files = append(files, task.Files)
		if i == 3 {
			after = ""
		}
		if task.Range.After != after || task.Range.Last == "" || (task.Range.Root == 1) != (i == 3) {
			t.Errorf("task %d = %v, want a range that starts after %q", i, task, after)
		}
		after = task.Range.Last
	}

	if !slices.Equal(files, []int64{1, int64(TaskFiles.Default), 1, 1}) || next.Root != 1 || next.After != "/x" {
		t.Errorf("files per task = %v, next range = %v", files, next)
	}

	for i := 0; !add(dfs.Path("/x").Join(string(rune('a'+i))), dfs.TypeFile, TaskBytes); i++ {
		if i > ListingTasks.Default {
			t.Fatal("Add never reported that the listing is full")
		}
	}
}
