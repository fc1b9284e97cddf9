package workloads

import (
	"context"
	"errors"
	"iter"
	"time"
)

// noFiles is the data set of a workload that writes all of its own files.
func noFiles(func(File) bool) {}

// checkpoint saves a model repeatedly. In each burst, all ranks (the processes of a training job)
// write their shard at the same time. At the end, the ranks restore the last checkpoint.
type checkpoint struct {
	Ranks       int           `yaml:"ranks"`
	ShardSize   Size          `yaml:"shardSize"`
	Checkpoints int           `yaml:"checkpoints"`
	Interval    time.Duration `yaml:"interval"` // pause between two bursts
	Keep        int           `yaml:"keep"`     // older checkpoints are removed
}

func (c *checkpoint) prepare(scale float64) error {
	c.ShardSize = scaledSize(c.ShardSize, scale)
	return errors.Join(within("ranks", c.Ranks, 1, maxThreads),
		within("shardSize times scale", c.ShardSize, 1, maxSize),
		within("checkpoints", c.Checkpoints, 1, maxRounds), within("interval", c.Interval, 0, time.Hour),
		within("keep", c.Keep, 1, maxRounds))
}

// scaledSize multiplies a size by scale. A result that is too large stays just above maxSize, so
// that it fails validation instead of overflowing.
func scaledSize(s Size, scale float64) Size { return Size(min(float64(s)*scale, maxSize+1)) }

func (c *checkpoint) dataSet(scope) iter.Seq[File] { return noFiles }

func (c *checkpoint) writtenBytes() int64 {
	return int64(min(c.Keep+1, c.Checkpoints)*c.Ranks) * int64(c.ShardSize)
}

func (c *checkpoint) run(ctx context.Context, r *runner) error {
	shard := func(n, rank int) File {
		return File{Name: r.name("checkpoints/step-%04d-rank-%04d", n, rank), Size: int64(c.ShardSize)}
	}
	err := r.mkdirAll(ctx, r.name("checkpoints"))
	for n := 1; n <= c.Checkpoints && err == nil; n++ {
		err = r.loop(ctx, &Phase{Name: "checkpoint", Number: n, Unit: "shards"}, c.Ranks, c.Ranks,
			func(ctx context.Context, p *Phase, rank int) error { return r.write(ctx, p, shard(n, rank)) })
		if err == nil && n > c.Keep {
			err = Parallel(ctx, r.h, c.Ranks, c.Ranks, func(ctx context.Context, rank int) error {
				return r.remove(ctx, shard(n-c.Keep, rank).Name)
			})
		}
		if err == nil && n < c.Checkpoints {
			err = r.h.Sleep(ctx, c.Interval)
		}
	}

	if err != nil {
		return err
	}

	return r.loop(ctx, &Phase{Name: "restore", Unit: "shards"}, c.Ranks, c.Ranks,
		func(ctx context.Context, p *Phase, rank int) error { return r.read(ctx, p, shard(c.Checkpoints, rank)) })
}

// modelLoad starts inference servers. Each reads the shards of a model as a safetensors loader
// does: the length of the header, the header, and then one tensor after another.
type modelLoad struct {
	Shards     int  `yaml:"shards"`
	ShardSize  Size `yaml:"shardSize"`
	TensorSize Size `yaml:"tensorSize"`
	Servers    int  `yaml:"servers"` // servers that load the model at the same time
	Readers    int  `yaml:"readers"` // shards that each server reads at a time
	Loads      int  `yaml:"loads"`
}

// headerBytes is the size of a shard's header, including the eight bytes that hold its length.
const headerBytes = 16 << 10

func (m *modelLoad) prepare(scale float64) error {
	m.ShardSize = scaledSize(m.ShardSize, scale)
	return errors.Join(within("shards", m.Shards, 1, 10_000),
		within("shardSize times scale", m.ShardSize, headerBytes, maxSize),
		within("tensorSize", m.TensorSize, 1<<10, maxRange), within("servers", m.Servers, 1, 64),
		within("readers", m.Readers, 1, 64), within("loads", m.Loads, 1, maxRounds))
}

func (m *modelLoad) shard(in scope, i int) File {
	return File{Name: in.name("model/model-%05d.safetensors", i), Size: int64(m.ShardSize)}
}

func (m *modelLoad) dataSet(in scope) iter.Seq[File] {
	return numbered(m.Shards, func(i int) File { return m.shard(in, i) })
}

func (m *modelLoad) writtenBytes() int64 { return 0 }

func (m *modelLoad) run(ctx context.Context, r *runner) (err error) {
	for n := 1; n <= m.Loads && err == nil; n++ {
		err = r.loop(ctx, &Phase{Name: "load", Number: n, Unit: "shards"}, m.Servers*m.Readers, m.Servers*m.Shards,
			func(ctx context.Context, p *Phase, i int) error {
				return r.withFile(ctx, m.shard(r.scope, i/m.Servers), func(s *stream) error {
					err := s.at(p, 0, 8)
					if err == nil {
						err = s.at(p, 8, headerBytes-8)
					}
					for at := int64(headerBytes); at < s.file.Size && err == nil; at += int64(m.TensorSize) {
						if err = ctx.Err(); err == nil {
							err = s.at(p, at, min(int64(m.TensorSize), s.file.Size-at))
						}
					}
					return err
				})
			})
	}
	return err
}
