//go:build e2e

package cli

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/fscmd"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestPersistStatusCommand checks the arguments of "fs persist --status" when no file is pending.
func TestPersistStatusCommand(t *testing.T) { testenv.Virtual(t, testPersistStatusCommand) }

func testPersistStatusCommand(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, "", []step{
		{line: "fs persist --status AT", out: "AT: 0 waiting, 0 failing, 0 lost\n"},
		{line: "fs persist --status --json AT", out: "[]\n"},
		{line: "fs persist --status AT/none", code: exitNotFound, errs: "AT/none"},
		{line: "fs persist --status AT AT", code: exitUsage, errs: "at most 1"},
		{line: "fs persist", code: exitUsage, errs: "at least 1"},
		{line: "fs chmod 700 AT"},
		{line: "--user eve fs persist --status AT", code: exitPermission, errs: "eve"},
	})
}

// TestPersistStatusCodes checks that the file in the worst state (lost, then failing, then waiting)
// determines the exit code, and that the reasons for failures are printed.
func TestPersistStatusCodes(t *testing.T) {
	files := []*pb.PendingFile{
		{Path: "/a\n"},
		{Path: "/b", State: pb.PendingFile_FAILING, Failures: 2, Reason: "full"},
		{Path: "/c", State: pb.PendingFile_LOST, Reason: "gone"},
	}

	for n, want := range []struct {
		code        int
		output, has string
	}{
		{exitOK, "json", "[]"},
		{exitError, "", `/a\n`},
		{exitUnderStore, "json", `{"path":"/b","state":"failing","length":0,"failures":2,"reason":"full"}`},
		{exitDataLost, "", "/c: gone\n/: 1 waiting, 1 failing, 1 lost\n"},
	} {
		var out strings.Builder
		con := testConsole(io.Discard)
		con.Buffered = bufio.NewWriter(&out)
		con.Format = want.output

		code := exit(con, fscmd.PrintPending(con, "/", func(yield func(*pb.PendingFile, error) bool) {
			for _, f := range files[:n] {
				yield(f, nil)
			}
		}))

		if err := con.Buffered.Flush(); err != nil || code != want.code || !strings.Contains(out.String(), want.has) {
			t.Errorf("%d files: code %d, %q, %v; want %+v", n, code, out.String(), err, want)
		}
	}
}
