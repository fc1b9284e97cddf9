//go:build e2e && linux

package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestSavedState starts this build on the directories and the backup of every release, and on
// those of format 0. The files must have their contents, and each query in testdata/create.sh must
// return at least what the release returned.
func TestSavedState(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "unshare", "ip", "tar", "bash", "curl")
	testenv.NeedFUSE(t)

	if *freeze != "" {
		runScript(t, "create.sh", filepath.Join("testdata", *freeze, "state.tar.gz"))
	}

	archives := released("state.tar.gz")
	if len(archives) == 0 {
		t.Skip("there is no release yet")
	}

	for _, archive := range archives {
		checkAnswers(t, "open.sh", archive, "restarted", "replayed", "restored")
	}
	checkAnswers(t, "format-0/open-three.sh", "testdata/format-0/three.tar.gz", "restarted", "failed-over")
}

// checkAnswers opens an archive with a script, which leaves a directory of answers for each way.
func checkAnswers(t *testing.T, script, archive string, ways ...string) {
	t.Helper()
	dir := runScript(t, script, archive)
	for _, saved := range matches(t, filepath.Join(dir, "saved", "*.json")) {
		want := decode(t, saved)
		if filepath.Base(filepath.Dir(archive)) == "format-0" {
			convertAnswer(want)
		}

		for _, way := range ways {
			answer := filepath.Join(way, filepath.Base(saved))
			checkContains(t, archive+": "+answer, decode(t, filepath.Join(dir, answer)), want)
		}
	}
}

// convertAnswer makes the changes that the conversion of format 0 has announced.
func convertAnswer(answer any) {
	switch answer := answer.(type) {
	case []any:
		for _, value := range answer {
			convertAnswer(value)
		}
	case map[string]any:
		if answer["path"] == "/scratch/hard" {
			clear(answer)
			maps.Copy(answer, map[string]any{"path": "/scratch/hard", "type": "symlink", "target": "cached"})
		}

		delete(answer, "links")
		delete(answer, "ttl")
		delete(answer, "ttlAction")
	}
}

// runScript runs a script of testdata in namespaces of its own, and returns the directory that it
// saw as /srv.
func runScript(t *testing.T, script, archive string) string {
	t.Helper()
	bin := t.TempDir()
	must(t, os.Symlink(testenv.Forebay(t), filepath.Join(bin, "forebay")))
	must(t, os.Symlink(testenv.Lab(t), filepath.Join(bin, "forebay-lab")))

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o755))
	cmd := exec.CommandContext(ctx, "../../.ci/isolate", "bash", "-euo", "pipefail", "-c",
		`ARCHIVE=$PWD/$2; scripts=$PWD/testdata
		mount --bind "$0" /srv; cd /srv
		. "$scripts/cluster.sh"; . "$scripts/$1"`, dir, script, archive)
	cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + t.TempDir()}

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s with %s: %v\n%s", script, archive, err, out)
	}
	return dir
}

// decode returns the JSON values in a file.
func decode(t *testing.T, path string) (values []any) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)

	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	for d.More() {
		var v any
		must(t, d.Decode(&v))
		values = append(values, v)
	}
	return values
}

// volatileKeys describe the running cluster, and not its stored state.
var volatileKeys = []string{
	"cachedBytes", "guaranteedBytes", "usedBytes", "pinnedBytes", "unpersistedBytes",
	"hitBytes", "missBytes", "hitRatio",
}

// checkContains checks that got equals want, except that its objects may have more keys.
func checkContains(t *testing.T, at string, got, want any) {
	t.Helper()
	switch want := want.(type) {
	case map[string]any:
		object, _ := got.(map[string]any)
		for key, value := range want {
			switch {
			case key == "accessTime": // Reads and restores advance it.
				checkNotEarlier(t, at+"."+key, object[key], value)
			case !slices.Contains(volatileKeys, key):
				checkContains(t, at+"."+key, object[key], value)
			}
		}
	case []any:
		list, _ := got.([]any)
		if len(list) != len(want) {
			t.Errorf("%s is %v, want %v", at, got, want)
			return
		}

		for i := range want {
			checkContains(t, fmt.Sprintf("%s[%d]", at, i), list[i], want[i])
		}
	default:
		if got != want {
			t.Errorf("%s is %v, want %v", at, got, want)
		}
	}
}

// checkNotEarlier checks that the JSON timestamp got is not before want.
func checkNotEarlier(t *testing.T, at string, got, want any) {
	t.Helper()
	saved, err := time.Parse(time.RFC3339, fmt.Sprint(want))
	must(t, err)

	if current, err := time.Parse(time.RFC3339, fmt.Sprint(got)); err != nil || current.Before(saved) {
		t.Errorf("%s is %v, want %v or later", at, got, want)
	}
}

func matches(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if len(paths) == 0 {
		t.Fatalf("nothing matches %s: %v", pattern, err)
	}
	return paths
}
