package ops

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// Each user changes namesPerUser names in namesDir, and looks up those of all users. A file's mode
// is its version in oracle.Name.
const (
	namesDir     = dfs.Path("/names/shared")
	namesPerUser = 12
	lastVersion  = 0o777
)

// sharedNames exercises the cache lease on one directory. It mostly looks up names, and now and
// then lists the directory, changes one name, or changes so many that the directory becomes busy.
func sharedNames(ctx context.Context, u *user.User) error {
	if u.Run.Names == nil {
		if err := u.Client.Mkdir(ctx, string(namesDir), client.WithParents()); err != nil {
			return err
		}
	}
	if u.Run.Names == nil { // Another user may have been faster.
		u.Run.Names = map[string]*oracle.Name{}
	}

	switch n := u.Rand.IntN(200); {
	case n == 0:
		return repeat(namesPerUser, func(i int) error { return changeName(ctx, u, i) })
	case n < 12:
		return changeName(ctx, u, u.Rand.IntN(namesPerUser))
	case n < 14:
		return u.Client.SetAttr(ctx, string(namesDir.Parent()), client.Attributes{Mode: new(0o755 | uint32(n%2)<<4)})
	case n < 20:
		return pollNames(ctx, u)
	case n < 46:
		for _, err := range u.Client.List(ctx, string(namesDir)) {
			if err != nil {
				return err
			}
		}
	}

	return repeat(namesPerUser, func(int) error {
		return lookUpName(ctx, u, u.Rand.IntN(owners(u)), u.Rand.IntN(namesPerUser))
	})
}

// pollNames looks up all names for a few seconds, and gives up on a lookup that is slow.
// Unlike a user that waits for the leader, it keeps using its cache when it has been cut off.
func pollNames(ctx context.Context, u *user.User) error {
	const rounds, interval, timeout = 25, 100 * time.Millisecond, 5 * time.Millisecond
	return repeat(rounds, func(int) error {
		for i := range owners(u) * namesPerUser {
			brief, cancel := u.Node.WithTimeout(ctx, timeout)
			_ = lookUpName(brief, u, i/namesPerUser, i%namesPerUser) // The other lookups check for errors.
			cancel()
		}
		return u.Node.Sleep(ctx, interval)
	})
}

// owners returns the number of users whose names are looked up.
func owners(u *user.User) int { return min(u.Run.Spec.Clients, 8) }

func repeat(count int, step func(i int) error) error {
	for i := range count {
		if err := step(i); err != nil {
			return err
		}
	}
	return nil
}

func nameOf(u *user.User, owner, i int) (string, *oracle.Name) {
	path := string(namesDir.Join(fmt.Sprint(i, "-", owner)))
	if u.Run.Names[path] == nil {
		u.Run.Names[path] = new(oracle.Name)
	}
	return path, u.Run.Names[path]
}

// changeName gives one of the user's names its next version.
func changeName(ctx context.Context, u *user.User, i int) (err error) {
	path, name := nameOf(u, u.ID, i)
	version, ok := name.BeginWrite()
	switch {
	case !ok || version > lastVersion:
		return nil
	case version%oracle.NameStates == 1:
		_, err = u.Client.CreateEmpty(ctx, path, client.WithMode(uint32(version)),
			client.WithWriteType(dfs.WriteMustCache))
	case version%oracle.NameStates == 2:
		err = u.Client.SetAttr(ctx, path, client.Attributes{Mode: new(uint32(version))})
	default:
		err = u.Client.Remove(ctx, path, client.RemoveOptions{})
	}

	if err == nil {
		name.Acknowledge()
	}
	return err
}

func lookUpName(ctx context.Context, u *user.User, owner, i int) error {
	path, name := nameOf(u, owner, i)
	oldest := name.BeginRead()
	version := 0
	s, err := u.Client.WithConsistency(client.Linearizable).Stat(ctx, path)
	if err == nil {
		version = int(s.Mode)
	} else if !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	if !name.CheckRead(oldest, version) {
		u.Run.Violations.Report("linearizability", "client %d finds version %d of %s (0 is absent), after version %d",
			u.ID, version, path, oldest)
	}
	return nil
}
