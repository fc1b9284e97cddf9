package trust

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestOpenDirNamesForeignEntry checks that the error asks for more than a change of the mode.
func TestOpenDirNamesForeignEntry(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	planted := dir + "/planted"
	if err := errors.Join(os.Chmod(dir, 0o777), os.Mkdir(planted, 0o755), os.Chown(planted, 4000, 0)); err != nil {
		t.Fatal(err)
	}

	if err := CheckDir(dir); err == nil || !strings.Contains(err.Error(), planted) {
		t.Errorf("got %v, want an error about %s", err, planted)
	}
}

// TestCheckInput checks that another account's file is refused only if anyone could have made it.
func TestCheckInput(t *testing.T) {
	testenv.NeedRoot(t)
	for _, test := range []struct {
		dir, file os.FileMode
		refused   bool
	}{{0o755, 0o644, false}, {0o755, 0o666, true}, {0o777, 0o644, true}, {0o777 | os.ModeSticky, 0o644, true}} {
		dir := t.TempDir()
		file := filepath.Join(dir, "config")
		if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chown(file, 65534, 65534),
			os.Chmod(file, test.file), os.Chmod(dir, test.dir)); err != nil {
			t.Fatal(err)
		}
		if err := CheckInput(file); errors.Is(err, ErrUntrusted) != test.refused {
			t.Errorf("%+v: %v", test, err)
		}
	}
}
