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

// restBetweenCommands leaves the machine to the other clients: a process costs far more than one of their operations.
const restBetweenCommands = 50 * time.Millisecond

// runCommands is run for the client that starts a process of the command line for each operation. It joins one group after the other.
// A process that passes its deadline is killed, wherever it is.
// An operation lasts from before the process starts until it has ended, which is longer than the request in it: that can hide a violation,
// and never makes one. Each process has a session of its own and finds the leader anew, which no other client does so often.
func (w *worker) runCommands(ctx context.Context, groups []*group) {
	for turn := 0; ctx.Err() == nil; turn++ {
		w.group = groups[turn%len(groups)]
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
		w.rest(ctx, max(w.cfg.Pause, restBetweenCommands))
	}
}

// treeCommand chooses among the commands that are one operation of the model; touch is not, since it looks, creates and completes. mv
// looks whether its target is a directory, so its target is the one that always is: the subject's own.
func (w *worker) treeCommand(s *subject) (*history.Op, []string) {
	p := w.path()
	at, top := string(s.at(p)), string(s.dir)
	switch n := w.dice(); {
	case n < 25:
		return &history.Op{Do: history.Stat, Path: p}, []string{"stat", at}
	case n < reads:
		return &history.Op{Do: history.List}, []string{"ls", top}
	case n < 68:
		return &history.Op{Do: history.Mkdir, Path: p}, []string{"mkdir", at}
	case n < 80:
		return &history.Op{Do: history.Rename, Path: p, To: path.Base(p)}, []string{"mv", "-f", at, top}
	case n < 87:
		return &history.Op{Do: history.Remove, Path: p, Only: history.OnlyEmpty}, []string{"rm", at}
	case n < 92:
		return &history.Op{Do: history.Remove, Path: p}, []string{"rm", "-r", at}
	}
	mode := uint32(0o400 + w.rng.IntN(0o400))
	return &history.Op{Do: history.Chmod, Path: p, Mode: mode}, []string{"chmod", fmt.Sprintf("%o", mode), at}
}

// keyCommand reads, writes or removes the register. The command line has no conditions.
func (w *worker) keyCommand(s *subject) (*history.Op, []string) {
	w.seq++
	value, dir := fmt.Sprintf("%d.%d", w.id, w.seq), string(s.dir)
	switch n := w.dice(); {
	case n < reads:
		return &history.Op{Do: history.Get}, []string{"getfattr", dir}
	case n < 85:
		return &history.Op{Do: history.Set, Path: register, Value: value}, []string{"setfattr", "-n", register, "-v", value, dir}
	}
	return &history.Op{Do: history.Unset, Path: register}, []string{"setfattr", "-x", register, dir}
}

// command runs one process. Output that cannot be read is written down as what was found, which no model explains: were it taken for
// no answer, a command that prints nonsense would pass.
func command(ctx context.Context, cli []string, o *history.Op, args []string) (found string, err error) {
	out, err := exec.CommandContext(ctx, cli[0], slices.Concat(cli[1:], []string{"--json", "fs"}, args)...).Output()
	if err != nil || !o.Reads() {
		return "", refusal(err)
	}
	if found, err = printed(o.Do, out); err != nil {
		return fmt.Sprintf("unreadable: %q", out), nil
	}
	return found, nil
}

// refusals are the kinds behind the codes of `forebay help exit-codes`.
var refusals = map[int][]dfs.Kind{
	2: {dfs.InvalidArgument}, 3: {dfs.NotFound}, 4: {dfs.AlreadyExists}, 8: {dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty},
}

// refusal gives the error of a process its kind. Where several share an exit code, a script has only the words to tell them apart.
// Whatever is not known as a refusal keeps its error, and so counts as without an answer.
func refusal(err error) error {
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		return err
	}
	kinds := refusals[exit.ExitCode()]
	for _, kind := range kinds {
		if len(kinds) == 1 || strings.Contains(string(exit.Stderr), ": "+kind.String()) {
			return dfs.Errorf(kind, "run forebay", "", "%s", exit.Stderr)
		}
	}
	return err
}

// printed turns the JSON of a command that reads into what histories have.
func printed(do string, out []byte) (string, error) {
	if do == history.Stat { // the others print arrays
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
