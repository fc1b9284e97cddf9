package workloads

import (
	"context"
	"errors"
	"iter"
	"path"
)

// mdtest creates, stats, reads and removes many files, in the phases of the mdtest benchmark.
type mdtest struct {
	Files           int  `yaml:"files"`
	FileSize        Size `yaml:"fileSize"` // empty files are not read
	Threads         int  `yaml:"threads"`
	SharedDirectory bool `yaml:"sharedDirectory"` // otherwise there are as many directories as threads
}

func (m *mdtest) prepare(scale float64) error {
	return errors.Join(scaled("files", &m.Files, scale), within("fileSize", m.FileSize, 0, maxSize),
		within("threads", m.Threads, 1, maxThreads))
}

func (m *mdtest) dataSet(scope) iter.Seq[File] { return noFiles }

func (m *mdtest) writtenBytes() int64 { return int64(m.Files) * max(int64(m.FileSize), 4<<10) }

func (m *mdtest) run(ctx context.Context, r *runner) error {
	dirs := min(m.Threads, m.Files)
	if m.SharedDirectory {
		dirs = 1
	}

	file := func(i int) File {
		return File{Name: r.name("mdtest/%04d/file.%08d", i%dirs, i), Size: int64(m.FileSize)}
	}
	if err := r.mkdirAll(ctx, r.name("mdtest")); err != nil {
		return err
	}

	err := Parallel(ctx, r.h, m.Threads, dirs, func(ctx context.Context, i int) error {
		return r.t.Mkdir(ctx, path.Dir(file(i).Name))
	})
	for _, step := range []struct {
		name string
		op   operation
	}{
		{"create", func(ctx context.Context, p *Phase, i int) error { return r.write(ctx, p, file(i)) }},
		{"stat", func(ctx context.Context, _ *Phase, i int) error { return r.stat(ctx, file(i)) }},
		{"read", func(ctx context.Context, p *Phase, i int) error { return r.read(ctx, p, file(i)) }},
		{"remove", func(ctx context.Context, _ *Phase, i int) error { return r.remove(ctx, file(i).Name) }},
	} {
		if err == nil && (step.name != "read" || m.FileSize > 0) {
			err = r.loop(ctx, &Phase{Name: step.name, Unit: "files"}, m.Threads, m.Files, step.op)
		}
	}
	return err
}
