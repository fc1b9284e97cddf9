package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/host"
)

// accelerator emulates a GPU, which takes a fixed time for each batch of samples.
type accelerator struct {
	Epochs   int           `yaml:"epochs"`
	Batch    int           `yaml:"batch"`
	StepTime time.Duration `yaml:"stepTime"`
	Prefetch int           `yaml:"prefetch"` // batches that may wait for the accelerator
}

func (a *accelerator) check() error {
	return errors.Join(within("epochs", a.Epochs, 1, maxRounds), within("batch", a.Batch, 1, 100_000),
		within("stepTime", a.StepTime, 0, time.Hour), within("prefetch", a.Prefetch, 1, 100))
}

// epoch runs the phase p. The function load must send one token for each sample that it has read,
// p.Items in all. A batch starts only once `buffered` further samples have arrived, which models
// the shuffle buffer of tf.data.
func (a *accelerator) epoch(
	ctx context.Context, r *runner, p *Phase, buffered int, load func(context.Context, *host.Queue[struct{}]) error,
) error {
	samples := host.NewQueue[struct{}](r.h, a.Prefetch*a.Batch)
	compute := func(ctx context.Context) error {
		var start time.Time
		var busy time.Duration
		total, received := int(p.Items), 0
		for done := 0; done < total; done += a.Batch {
			for ; received < min(total, done+a.Batch+buffered); received++ {
				if _, err := samples.Recv(ctx); err != nil {
					return err
				}
			}

			began := r.h.Now()
			n := min(a.Batch, total-done)
			if done == 0 {
				start = began
			} else if n == a.Batch {
				p.Utilization = busy.Seconds() / max(began.Sub(start).Seconds(), 1e-9)
			}

			if a.StepTime > 0 {
				if err := r.h.Sleep(ctx, a.StepTime*time.Duration(n)/time.Duration(a.Batch)); err != nil {
					return err
				}
				busy += r.h.Now().Sub(began)
			}
			p.done.Add(int64(n))
		}
		return nil
	}

	return r.phase(p, func() error {
		return r.together(ctx, compute, func(ctx context.Context) error { return load(ctx, samples) })
	})
}

// training reads every sample once per epoch, like a tf.data input pipeline: list the files,
// shuffle their names, interleave their samples, shuffle the samples, batch and prefetch.
type training struct {
	accelerator       `yaml:",inline"`
	Unit              string `yaml:"unit"`
	Files             int    `yaml:"files"`
	FilesPerDirectory int    `yaml:"filesPerDirectory"`
	SamplesPerFile    int    `yaml:"samplesPerFile"`
	SampleSize        Size   `yaml:"sampleSize"`
	SampleStddev      Size   `yaml:"sampleStddev"`
	Distribution      string `yaml:"distribution"`
	Readers           int    `yaml:"readers"`
	Interleave        int    `yaml:"interleave"` // files that are open at a time
	ShuffleBuffer     int    `yaml:"shuffleBuffer"`
}

func (t *training) prepare(scale float64) error {
	t.Unit, t.Interleave = cmp.Or(t.Unit, "samples"), cmp.Or(t.Interleave, t.Readers)
	err := errors.Join(t.check(), scaled("files", &t.Files, scale),
		within("filesPerDirectory", t.FilesPerDirectory, 1, maxCount),
		within("samplesPerFile", t.SamplesPerFile, 1, 1_000_000), within("sampleSize", t.SampleSize, 1, 4<<30),
		within("sampleStddev", t.SampleStddev, 0, 4<<30), oneOf("distribution", &t.Distribution, normal, lognormal),
		within("readers", t.Readers, 1, maxThreads), within("interleave", t.Interleave, 1, maxThreads),
		within("shuffleBuffer", t.ShuffleBuffer, 0, maxCount), checkUnit(t.Unit))
	if err != nil {
		return err
	}

	return errors.Join(within("files times samplesPerFile", t.Files*t.SamplesPerFile, 1, 10*maxCount),
		within("samplesPerFile times sampleSize", Size(t.SamplesPerFile)*t.SampleSize, 1, maxSize))
}

// checkUnit validates a unit, which becomes part of the names of metrics and files.
func checkUnit(unit string) error {
	if !plainName.MatchString(unit) {
		return fmt.Errorf("unit is %q: want a word in lower case, such as images", unit)
	}
	return nil
}

// sampleBytes returns the size of the k-th sample in the i-th file.
func (t *training) sampleBytes(in scope, i, k int) int64 {
	return drawSize(in.rand(forSizes, i*t.SamplesPerFile+k), t.Distribution, t.SampleSize, t.SampleStddev)
}

func (t *training) fileName(in scope, i int) string {
	return in.name("train/%05d/%08d", i/t.FilesPerDirectory, i)
}

func (t *training) dataSet(in scope) iter.Seq[File] {
	return numbered(t.Files, func(i int) File {
		f := File{Name: t.fileName(in, i)}
		for k := range t.SamplesPerFile {
			f.Size += t.sampleBytes(in, i, k)
		}
		return f
	})
}

// numbered yields file(0) to file(n-1).
func numbered(n int, file func(i int) File) iter.Seq[File] {
	return func(yield func(File) bool) {
		for i := 0; i < n && yield(file(i)); i++ {
		}
	}
}

func (t *training) writtenBytes() int64 { return 0 }

func (t *training) run(ctx context.Context, r *runner) error {
	var files []File
	entries := make([][]string, (t.Files+t.FilesPerDirectory-1)/t.FilesPerDirectory)
	for f := range t.dataSet(r.scope) {
		dir := len(files) / t.FilesPerDirectory
		files, entries[dir] = append(files, f), append(entries[dir], path.Base(f.Name))
	}

	err := r.loop(ctx, &Phase{Name: "list", Unit: "directories"}, t.Readers, len(entries),
		func(ctx context.Context, _ *Phase, i int) error {
			return r.list(ctx, path.Dir(files[i*t.FilesPerDirectory].Name), entries[i])
		})
	for epoch := 1; epoch <= t.Epochs && err == nil; epoch++ {
		p := &Phase{Name: "epoch", Number: epoch, Unit: t.Unit, Items: int64(t.Files * t.SamplesPerFile)}
		err = t.epoch(ctx, r, p, t.ShuffleBuffer, func(ctx context.Context, samples *host.Queue[struct{}]) error {
			return t.load(ctx, r, p, files, samples)
		})
	}
	return err
}

// cursor is the reading position in one of the interleaved files.
type cursor struct {
	file, sample int
	stream       *stream // nil between two files
}

// load reads the samples of one epoch. The open files wait in a queue. Each reader takes the file
// at the front, reads one sample, and puts the file back. A finished file is replaced by the next
// one in the epoch's order.
func (t *training) load(ctx context.Context, r *runner, p *Phase, files []File, samples *host.Queue[struct{}]) error {
	cursors := make([]cursor, min(t.Interleave, t.Files))
	turns := host.NewQueue[*cursor](r.h, len(cursors))
	for i := range cursors {
		turns.TrySend(&cursors[i])
	}
	defer func() {
		for _, c := range cursors {
			if c.stream != nil {
				_ = c.stream.Close() // The epoch has already failed.
			}
		}
	}()

	var opened atomic.Int64
	return Parallel(ctx, r.h, t.Readers, int(p.Items), func(ctx context.Context, _ int) error {
		var c *cursor
		var began time.Time
		for c == nil || c.stream == nil {
			var err error
			c, err = turns.Recv(ctx)
			if err != nil {
				return err
			}

			began = r.h.Now()
			if c.stream != nil {
				break
			}

			// If all files have been opened, drop this cursor and take another one.
			if i := int(opened.Add(1)) - 1; i < t.Files {
				c.file = Shuffled(i, t.Files, r.key(forOrder, p.Number))
				c.sample = 0
				c.stream, err = r.open(ctx, files[c.file])
				if err != nil {
					return err
				}
			}
		}

		if err := c.stream.next(p, t.sampleBytes(r.scope, c.file, c.sample)); err != nil {
			return err
		}

		c.sample++
		if c.sample == t.SamplesPerFile {
			_ = c.stream.Close() // All data has been verified.
			c.stream = nil
		}

		p.observe(r.h.Now().Sub(began))
		turns.TrySend(c)
		return samples.Send(ctx, struct{}{})
	})
}
