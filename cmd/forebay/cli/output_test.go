//go:build e2e

package cli

import (
	"bufio"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/fscmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/mountcmd"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// TestStoreOptions checks that values may contain any character and never appear in errors.
func TestStoreOptions(t *testing.T) {
	got, err := cmdline.StoreOptions("/m", []string{"a=1", "b=x=y", "c=", "a=2", "d= e "})
	if want := map[string]string{"a": "2", "b": "x=y", "c": "", "d": " e "}; err != nil || !maps.Equal(got, want) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
	if got, err := cmdline.StoreOptions("/m", nil); err != nil || len(got) != 0 {
		t.Errorf("no options: %v, %v", got, err)
	}

	for _, bad := range []string{"", "=secret", "key"} {
		if _, err := cmdline.StoreOptions("/m", []string{"a=secret", bad}); !dfs.IsKind(err, dfs.InvalidArgument) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// TestWithFlag checks that the flag for a child process is added last, but before "--".
func TestWithFlag(t *testing.T) {
	for typed, want := range map[string]string{
		"mount /m":                     "mount /m --x",
		"mount --x=true /m":            "mount --x=true /m --x",
		"mount --root=/a -- /m":        "mount --root=/a --x -- /m",
		"mount --root=/a -- --odd -- ": "mount --root=/a --x -- --odd --",
		"":                             "--x",
	} {
		original := strings.Fields(typed)
		args := mountcmd.WithFlag(original, "--x")
		if got := strings.Join(args, " "); got != want {
			t.Errorf("%q: %q, want %q", typed, got, want)
		}
		if got := strings.Join(original, " "); got != strings.Join(strings.Fields(typed), " ") {
			t.Errorf("%q became %q", typed, got)
		}
	}
}

// TestFlagOf checks that mount(8) options become flags and that generic options are dropped. A
// misspelled option must not be dropped.
func TestFlagOf(t *testing.T) {
	for option, want := range map[string]string{
		"ro": "--read-only", "allow_other": "--allow-other", "profile=dataset": "--profile=dataset",
		"staging_dir=/a_b": "--staging-dir=/a_b",
		"rw":               "", "": "", "_netdev": "", "nofail": "", "x-systemd.automount": "", "comment=some": "",
		"alow_other": "--alow-other",
	} {
		if got := strings.Join(mountcmd.FlagOf(option), " "); got != want {
			t.Errorf("%q: %q, want %q", option, got, want)
		}
	}
}

// TestStatForms checks that the text output of stat uses the JSON field names.
func TestStatForms(t *testing.T) {
	info := admin.DescribeFile(&dfs.FileStatus{
		Path: "/a/f", Name: "f", Length: 5, Mode: 0o640, Owner: "ann", Persist: dfs.Persisted,
		Completed: true, ReplicationMin: 2,
		Xattr: map[string][]byte{"user.x": {0, 255}},
	})

	text, err := json.Marshal(info)
	if err != nil {
		t.Fatal(err)
	}

	var object map[string]any
	if err := json.Unmarshal(text, &object); err != nil {
		t.Fatal(err)
	}

	if object["mode"] != "0640" || object["type"] != "file" || object["length"] != 5.0 ||
		object["persist"] != "PERSISTED" ||
		object["xattr"].(map[string]any)["user.x"] != "AP8=" {
		t.Errorf("the object is %s", text)
	}

	others := []string{"xattrs"} // only the text output has this field; JSON has the map "xattr" instead
	fscmd.StatRows(info, func(cells ...any) {
		key := cells[0].(string)
		if _, known := object[key]; !known && !slices.Contains(others, key) {
			t.Errorf("JSON has no %q", key)
		}
	})
}

func TestPrintAffected(t *testing.T) {
	for _, test := range []struct {
		done fscmd.Affected
		form string
		want string
	}{
		{fscmd.Affected{Path: "/a\n", Files: 3}, "table", `/a\n: 3 files freed` + "\n"},
		{fscmd.Affected{Path: "/a"}, "json", "{\n  \"path\": \"/a\",\n  \"files\": 0\n}\n"},
	} {
		var out strings.Builder
		con := testConsole(&out)
		con.Buffered = bufio.NewWriter(&out)
		con.Format = test.form
		if err := fscmd.PrintAffected(con, test.done, "freed"); err != nil || con.Buffered.Flush() != nil ||
			out.String() != test.want {
			t.Errorf("%+v: %q, %v, want %q", test.done, out.String(), err, test.want)
		}
	}
}

func TestBarText(t *testing.T) {
	for state, want := range map[pb.JobState]string{
		pb.JobState_JOB_RUNNING: "load 2.0KiB", pb.JobState_JOB_QUEUED: "load 2.0KiB (queued)",
		pb.JobState_JOB_PAUSED: "load 2.0KiB (paused)",
	} {
		if got := jobcmd.BarText(&pb.Job{
			State: state, Spec: &pb.JobSpec{Kind: "load"}, Counts: &pb.JobCounts{Bytes: 2048},
		}); got != want {
			t.Errorf("%v: %q, want %q", state, got, want)
		}
	}
}
