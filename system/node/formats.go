package node

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/format0"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/sockets"
)

// The master's directories in a private cluster.
const (
	privateJournalDir  = "journal"
	privateMetadataDir = "metadata"
)

// convertMaster brings a master's directories to the current format, or refuses them.
func convertMaster(h host.Host, journalDir, metadataDir string, log *slog.Logger) error {
	_, err := format0.Master{Host: h, JournalDir: journalDir, MetadataDir: metadataDir, Log: log}.Convert()
	return err
}

// ConvertPrivateCluster converts the master's state in the directory of a private cluster, as its
// start would.
func ConvertPrivateCluster(h host.Host, dir string, log *slog.Logger) error {
	return convertMaster(h, filepath.Join(dir, privateJournalDir), filepath.Join(dir, privateMetadataDir), log)
}

// ConvertRestored converts what RestoreMaster has just written, and removes that if it cannot.
// accept is as in format0.Master.
func ConvertRestored(h host.Host, c *config.Master, accept bool) (format0.Changes, error) {
	changes, err := format0.Master{
		Host: h, JournalDir: c.Journal.Dir, MetadataDir: c.Metadata.Dir, Log: slog.New(slog.DiscardHandler),
		Accept: accept, Remedy: "accept the changes with 'forebay admin restore --convert'",
	}.Convert()
	if err == nil {
		return changes, nil
	}

	fs := disk.Of(h)
	names, _ := fs.List(c.Journal.Dir) // The directory stays, because it may be a mount point.
	for _, name := range names {
		err = errors.Join(err, fs.RemoveAll(fs.PathJoin(c.Journal.Dir, name)))
	}
	return changes, err
}

// checkWorkerFormat refuses a worker before it touches any of its directories.
func checkWorkerFormat(h host.Host, c *config.Worker) error {
	dirs := []string{c.Dir}
	for _, t := range c.Tiers {
		dirs = append(dirs, t.Dir)
	}
	return format.Check(disk.Of(h), dirs...)
}

// Limits of awaitConvertedMaster.
const (
	masterWait         = 10 * time.Minute
	masterDialTimeout  = 2 * time.Second
	masterDialInterval = 200 * time.Millisecond
)

// awaitConvertedMaster waits until a master listens or ctx ends, if the worker has a tier of format
// 0. A master that refuses its state never listens, and the earlier build then needs those tiers.
func awaitConvertedMaster(ctx context.Context, h host.Host, c *config.Worker, log *slog.Logger) error {
	if !slices.ContainsFunc(c.Tiers, func(t config.Tier) bool { return format0.TierHasFormat0(disk.Of(h), t.Dir) }) {
		return nil
	}

	log.Info("waiting for a master before converting the tiers from format 0", "masters", c.Masters)
	for start := h.Now(); h.Now().Sub(start) < masterWait; {
		for _, address := range c.Masters {
			if conn, err := sockets.DialTimeout(ctx, address, masterDialTimeout); err == nil {
				return conn.Close()
			}
		}

		if h.Sleep(ctx, masterDialInterval) != nil {
			return nil
		}
	}
	return dfs.Errorf(dfs.Unavailable, "start worker", c.Dir,
		"its tiers have format 0, and are converted only after the masters: start those, or see their logs")
}
