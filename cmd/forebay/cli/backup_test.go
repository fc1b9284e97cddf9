//go:build e2e

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/admincmd"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// backupSender returns a master that announces a backup of total bytes, sends the pieces, and then
// returns err.
func backupSender(total int64, err error, pieces ...string) *fakeMaster {
	return &fakeMaster{backup: func(_ *pb.BackupRequest, stream pb.Admin_BackupServer) error {
		for _, p := range pieces {
			if err := stream.Send(&pb.BackupChunk{Index: 42, TotalBytes: total, Data: []byte(p)}); err != nil {
				return err
			}
		}
		return err
	}}
}

// TestBackup checks that only a complete backup leaves a file, that followers are skipped, and that
// a partial stream is not continued from another master.
func TestBackup(t *testing.T) {
	follower := dfs.Errorf(dfs.NotLeader, "back up", "", "this master does not lead")
	unreadable := dfs.Errorf(dfs.Corrupted, "back up", "m1", "a file cannot be read")
	for name, c := range map[string]struct {
		masters []*fakeMaster
		code    int
		content string
		message string
	}{
		"whole": {[]*fakeMaster{backupSender(3, nil, "ab", "c")}, exitOK, "abc", "index 42, 3 bytes"},
		"follower first": {
			[]*fakeMaster{backupSender(0, follower), backupSender(3, nil, "abc")}, exitOK, "abc", "3 bytes",
		},
		"only followers": {
			[]*fakeMaster{backupSender(0, follower), backupSender(0, follower)}, exitUnavailable, "", "does not lead",
		},
		"leader's error": {
			[]*fakeMaster{backupSender(0, unreadable), backupSender(0, follower)}, exitDataLost, "",
			"a file cannot be read",
		},
		"ends early":    {[]*fakeMaster{backupSender(3, nil, "ab")}, exitUnavailable, "", "ended after 2 bytes"},
		"sends nothing": {[]*fakeMaster{backupSender(0, nil)}, exitUnavailable, "", "ended after 0 bytes"},
		"stream fails": {
			[]*fakeMaster{backupSender(3, unreadable, "ab"), backupSender(3, nil, "xyz")}, exitDataLost, "",
			"a file cannot be read",
		},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			environ := masters(t, c.masters...)
			dir := t.TempDir()
			target := filepath.Join(dir, "backup")
			code, out, errs := forebay(t, environ, "admin", "backup", target)
			if code != c.code || !strings.Contains(out+errs, c.message) {
				t.Errorf("code %d, want %d; %q should say %q", code, c.code, out+errs, c.message)
			}

			content, err := os.ReadFile(target)
			if there := err == nil; there != (c.code == exitOK) || string(content) != c.content {
				t.Errorf("file exists: %v, content %q, want %q", there, content, c.content)
			}

			entries, err := os.ReadDir(dir)
			if err != nil || len(entries) > 1 || (len(entries) == 1 && c.code != exitOK) {
				t.Errorf("left in the directory: %v, %v", entries, err)
			}
		})
	}
}

// TestConcurrentBackups checks that the first of two backups to the same name wins and the second
// fails.
func TestConcurrentBackups(t *testing.T) { testenv.Virtual(t, testConcurrentBackups) }

func testConcurrentBackups(t *testing.T) {
	target := filepath.Join(t.TempDir(), "backup")
	m := backupSender(3, nil, "abc")
	send := m.backup
	m.backup = func(r *pb.BackupRequest, stream pb.Admin_BackupServer) error {
		if err := os.WriteFile(target, []byte("first"), 0o600); err != nil {
			t.Error(err)
		}
		return send(r, stream)
	}

	code, out, errs := forebay(t, masters(t, m), "admin", "backup", target)
	if code != exitExists || out != "" || !strings.Contains(errs, target) {
		t.Errorf("code %d, %q, %q", code, out, errs)
	}

	if got := contents(t, filepath.Dir(target)); len(got) != 1 || got["backup"] != "first" {
		t.Errorf("the directory has %v", got)
	}
}

// TestBackupSyncFails checks that a backup that could not be synced does not get its final name.
func TestBackupSyncFails(t *testing.T) {
	dir := t.TempDir()
	part, err := os.Create(filepath.Join(dir, "part"))
	if err != nil {
		t.Fatal(err)
	}

	_ = part.Close() // so that Sync fails
	if err := admincmd.CommitFile(part, filepath.Join(dir, "backup")); err == nil {
		t.Error("commitFile succeeded although Sync failed")
	}
	if got := contents(t, dir); len(got) != 1 {
		t.Errorf("the directory has %v", got)
	}
}

// TestBackupAny checks that the backup request allows a follower to respond only if --any is given.
func TestBackupAny(t *testing.T) { testenv.Virtual(t, testBackupAny) }

func testBackupAny(t *testing.T) {
	asked := false
	m := backupSender(1, nil, "a")
	send := m.backup
	m.backup = func(r *pb.BackupRequest, stream pb.Admin_BackupServer) error {
		asked = r.Any
		return send(r, stream)
	}
	environ := masters(t, m)
	for _, flag := range []string{"--any=false", "--any"} {
		if code, _, errs := forebay(t, environ, "admin", "backup", flag,
			filepath.Join(t.TempDir(), "b")); code != exitOK || asked != (flag == "--any") {
			t.Errorf("%s: code %d, asked for any: %v\n%s", flag, code, asked, errs)
		}
	}
}

// TestRestoreRefuses checks that invalid input is rejected before anything is written.
func TestRestoreRefuses(t *testing.T) { testenv.Virtual(t, testRestoreRefuses) }

func testRestoreRefuses(t *testing.T) {
	dir := t.TempDir()
	rubbish := filepath.Join(dir, "rubbish")
	if err := os.WriteFile(rubbish, []byte(strings.Repeat("not a backup ", 500)), 0o600); err != nil {
		t.Fatal(err)
	}

	folders := []string{
		"--set", "master.journal.dir=" + filepath.Join(dir, "journal"), "--set",
		"master.metadata.dir=" + filepath.Join(dir, "metadata"),
	}
	for name, c := range map[string]struct {
		args    []string
		code    int
		message string
	}{
		"no file":     {[]string{filepath.Join(dir, "none")}, exitNotFound, "none"},
		"no backup":   {[]string{rubbish}, exitDataLost, "not a Forebay backup"},
		"joins":       {[]string{rubbish, "--set", "master.join=true"}, exitUsage, "master.join"},
		"unknown key": {[]string{rubbish, "--set", "master.dir=/x"}, exitUsage, "master.dir"},
		"not its peers": {
			[]string{rubbish, "--set", "master.peers=other=127.0.0.1:1/127.0.0.1:2"}, exitUsage, "not among the peers",
		},
	} {
		code, out, errs := forebay(t, nil, append(append([]string{"admin", "restore"}, c.args...), folders...)...)
		if code != c.code || !strings.Contains(errs, c.message) {
			t.Errorf("%s: code %d, want %d; %q should say %q", name, code, c.code, out+errs, c.message)
		}
		if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
			t.Errorf("%s: left behind: %v, %v", name, entries, err)
		}
	}
}

// TestBackupToAStore checks that a complete backup creates an object with mode 0600, and that a
// failed one leaves nothing.
func TestBackupToAStore(t *testing.T) {
	for name, c := range map[string]struct {
		master  *fakeMaster
		object  string
		more    []string
		message string
	}{
		"whole":          {backupSender(3, nil, "ab", "c"), "/backup", nil, "index 42, 3 bytes"},
		"ends early":     {backupSender(3, nil, "ab"), "/backup", nil, "ended after 2 bytes"},
		"no name":        {backupSender(3, nil, "abc"), "/", nil, "name the object"},
		"a secret in it": {backupSender(3, nil, "abc"), "/backup?secret_key=S", nil, "credentials with -O"},
		"no folder":      {backupSender(3, nil, "abc"), "/absent/backup", nil, "absent"},
		"unknown option": {backupSender(3, nil, "abc"), "/backup", []string{"-O", "colour=blue"}, "colour"},
		"half an option": {backupSender(3, nil, "abc"), "/backup", []string{"-O", "colour"}, "key=value"},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			dir := t.TempDir()
			code, out, errs := forebay(t, masters(t, c.master),
				append([]string{"admin", "backup", "file://" + dir + c.object}, c.more...)...)
			if (code == exitOK) != (name == "whole") || !strings.Contains(out+errs, c.message) {
				t.Fatalf("code %d; %q should say %q", code, out+errs, c.message)
			}

			if code != exitOK {
				if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
					t.Errorf("left in the store: %v, %v", left, err)
				}
				return
			}

			content, _ := os.ReadFile(dir + c.object)
			if info, err := os.Stat(dir + c.object); err != nil || info.Mode() != 0o600 || string(content) != "abc" {
				t.Errorf("the object is %v with %q: %v", info, content, err)
			}
		})
	}
}
