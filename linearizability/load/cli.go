package load

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
	"github.com/forebay/forebay/system/dfs"
)

// cliThinkTime keeps the CLI client from starving the others, because starting a process costs far
// more than an RPC.
const cliThinkTime = 50 * time.Millisecond

// runCommands is the main loop of the client that uses the CLI. It starts one process per
// operation, and kills a process that exceeds its deadline. Successive operations work on the files
// of different client groups.
//
// An operation's recorded interval spans the whole process, so it is longer than the request. That
// can hide a violation but cannot cause a false one. Each process opens a new session and has to
// find the leader, which exercises that code more than the other clients do.
func (w *worker) runCommands(ctx context.Context, groups []*group) {
	for i := 0; ctx.Err() == nil; i++ {
		w.group = groups[i%len(groups)]
		s := w.subject(ctx, w.c)
		if s == nil {
			continue
		}

		s.ops.Add(1)
		choose := w.treeCommand
		if w.prefix == history.KeyPrefix {
			choose = w.keyCommand
		}

		o, args := choose(s)
		o.CLI = true
		w.do(ctx, s, o, func(ctx context.Context) (string, error) { return command(ctx, w.cfg.CLI, o, args) })
		w.sleep(ctx, max(w.cfg.ThinkTime, cliThinkTime))
	}
}

// treeCommand picks a random CLI command on a directory tree. Each command must correspond to a
// single operation of the model. That excludes touch, which stats, creates and completes a file.
//
// The command mv makes an extra request to check whether its target is a directory. treeCommand
// always uses the tree's root as the target, so that other clients cannot change the result of that
// check.
func (w *worker) treeCommand(s *subject) (*history.Op, []string) {
	p := w.path()
	at, top := string(s.at(p)), string(s.dir)
	switch n := w.roll(); {
	case n < 25:
		return &history.Op{Kind: history.Stat, Path: p}, []string{"stat", at}
	case n < readPercent:
		return &history.Op{Kind: history.List}, []string{"ls", top}
	case n < 68:
		return &history.Op{Kind: history.Mkdir, Path: p}, []string{"mkdir", at}
	case n < 80:
		return &history.Op{Kind: history.Rename, Path: p, To: path.Base(p)}, []string{"mv", "-f", at, top}
	case n < 87:
		return &history.Op{Kind: history.Remove, Path: p, Only: history.OnlyEmpty}, []string{"rm", at}
	case n < 92:
		return &history.Op{Kind: history.Remove, Path: p}, []string{"rm", "-r", at}
	}

	mode := uint32(0o400 + w.rng.IntN(0o400))
	return &history.Op{Kind: history.Chmod, Path: p, Mode: mode}, []string{"chmod", fmt.Sprintf("%o", mode), at}
}

// keyCommand picks a random CLI command that reads, writes or removes an extended attribute. The
// CLI has no conditional writes.
func (w *worker) keyCommand(s *subject) (*history.Op, []string) {
	w.seq++
	value := fmt.Sprintf("%d.%d", w.id, w.seq)
	dir := string(s.dir)
	switch n := w.roll(); {
	case n < readPercent:
		return &history.Op{Kind: history.Get}, []string{"getfattr", dir}
	case n < 85:
		return &history.Op{Kind: history.Set, Path: register, Value: value}, []string{
			"setfattr", "-n", register, "-v", value, dir,
		}
	}
	return &history.Op{Kind: history.Unset, Path: register}, []string{"setfattr", "-x", register, dir}
}

// command runs one CLI process. If the output of a read cannot be parsed, command returns a value
// that the checker is certain to reject. Recording the outcome as Unknown would let a command that
// prints garbage pass.
func command(ctx context.Context, cli []string, o *history.Op, args []string) (found string, err error) {
	out, err := exec.CommandContext(ctx, cli[0], slices.Concat(cli[1:], []string{"--json", "fs"}, args)...).Output()
	if err != nil || !o.IsRead() {
		return "", errorOfExit(err)
	}
	found, err = parseOutput(o.Kind, out)
	if err != nil {
		return fmt.Sprintf("unreadable: %q", out), nil
	}
	return found, nil
}

// exitCodeKinds maps exit codes to error kinds, as listed by `forebay help exit-codes`.
var exitCodeKinds = map[int][]dfs.Kind{
	2: {dfs.InvalidArgument}, 3: {dfs.NotFound}, 4: {dfs.AlreadyExists},
	8: {dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty},
}

// errorOfExit converts a process's exit status into an error with a dfs.Kind. If several kinds
// share the exit code, the message decides. Other errors are returned unchanged, and so are
// recorded as Unknown.
func errorOfExit(err error) error {
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		return err
	}

	kinds := exitCodeKinds[exit.ExitCode()]
	for _, kind := range kinds {
		if len(kinds) == 1 || strings.Contains(string(exit.Stderr), ": "+kind.String()) {
			return dfs.Errorf(kind, "run forebay", "", "%s", exit.Stderr)
		}
	}
	return err
}

// parseOutput converts the JSON output of a read command to the format of Op.Found.
func parseOutput(do string, out []byte) (string, error) {
	if do == history.Stat { // the other commands print arrays
		out = fmt.Appendf(nil, "[%s]", out)
	}

	var items []struct {
		Path, Type, Mode string
		Completed        bool
		Xattr            map[string][]byte
	}

	if err := json.Unmarshal(out, &items); err != nil {
		return "", err
	}

	var all []string
	for _, item := range items {
		if do == history.Get {
			return attributes(item.Xattr), nil
		}
		mode, err := strconv.ParseUint(item.Mode, 8, 32)
		if err != nil {
			return "", err
		}
		all = append(all, model.Entry(path.Base(item.Path), item.Type == "directory", item.Completed, uint32(mode)))
	}
	return strings.Join(all, " "), nil
}
