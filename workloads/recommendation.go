package workloads

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/forebay/forebay/system/host"
)

// criteoRows holds the number of distinct values of each categorical feature in the Criteo Kaggle
// data set. They are the table sizes of the DLRM reference model
// (github.com/facebookresearch/dlrm).
var criteoRows = [...]int{
	1460, 583, 10131227, 2202608, 305, 24, 12517, 633, 3, 93145, 5683, 8351593, 3194,
	27, 14992, 5461306, 10, 5652, 2173, 4, 7046547, 18, 15, 286181, 105, 142572,
}

// clickBytes is the size of one training sample: a label, 13 numeric features and 26 categorical
// features, of four bytes each.
const clickBytes = 4 * (1 + 13 + len(criteoRows))

// recommendation trains a model whose embedding tables stay in storage. For each batch it reads a
// range of the click log, and then the pages that hold the batch's embeddings.
type recommendation struct {
	accelerator `yaml:",inline"`
	Batches     int     `yaml:"batches"`
	MaxRows     int     `yaml:"maxRows"` // limit on the rows of one table
	RowSize     Size    `yaml:"rowSize"`
	PageSize    Size    `yaml:"pageSize"` // unit in which embeddings are read
	Zipf        float64 `yaml:"zipf"`
	Readers     int     `yaml:"readers"`
}

func (g *recommendation) prepare(scale float64) error {
	err := errors.Join(g.check(), scaled("batches", &g.Batches, scale), within("maxRows", g.MaxRows, 1, 2*maxCount),
		within("rowSize", g.RowSize, 1, 4<<10), within("pageSize", g.PageSize, g.RowSize, bufferBytes),
		within("zipf", g.Zipf, 0.01, 10), within("readers", g.Readers, 1, maxThreads))
	if err != nil {
		return err
	}
	if g.PageSize%g.RowSize != 0 {
		return errors.New("pageSize must be a multiple of rowSize")
	}
	return within("the size of the click log", Size(g.Batches*g.Batch*clickBytes), 1, maxSize)
}

func (g *recommendation) rows(table int) int { return min(criteoRows[table], g.MaxRows) }

// dataSet yields the embedding tables, followed by the click log.
func (g *recommendation) dataSet(in scope) iter.Seq[File] {
	return numbered(len(criteoRows)+1, func(i int) File {
		if i == len(criteoRows) {
			return File{Name: in.name("clicks/day-0"), Size: int64(g.Batches * g.Batch * clickBytes)}
		}
		return File{Name: in.name("embeddings/table-%02d", i), Size: int64(g.rows(i)) * int64(g.RowSize)}
	})
}

func (g *recommendation) writtenBytes() int64 { return 0 }

// page is a page of an embedding table.
type page struct {
	table  int
	offset int64
}

// pages returns the distinct pages that a batch needs. A batch has the same samples in every epoch.
func (g *recommendation) pages(in scope, batch int) (pages []page) {
	rng := in.rand(forOperations, batch)
	seen := map[page]bool{}
	for range g.Batch {
		for table := range criteoRows {
			at := int64(Zipf(rng, g.Zipf, g.rows(table), in.key(forSizes, table))) * int64(g.RowSize)
			if p := (page{table, at - at%int64(g.PageSize)}); !seen[p] {
				seen[p], pages = true, append(pages, p)
			}
		}
	}
	return pages
}

func (g *recommendation) run(ctx context.Context, r *runner) (err error) {
	for epoch := 1; epoch <= g.Epochs && err == nil; epoch++ {
		p := &Phase{Name: "epoch", Number: epoch, Unit: "samples", Items: int64(g.Batches * g.Batch)}
		err = g.epoch(ctx, r, p, 0, func(ctx context.Context, samples *host.Queue[struct{}]) error {
			return g.load(ctx, r, p, samples)
		})
	}
	return err
}

// load reads the batches of one epoch in a random order. All files stay open during the epoch.
func (g *recommendation) load(ctx context.Context, r *runner, p *Phase, samples *host.Queue[struct{}]) error {
	files := slices.Collect(g.dataSet(r.scope))
	open := make([]*stream, len(files))
	defer func() {
		for _, s := range open {
			if s != nil {
				_ = s.Close() // Every read has reported its own errors.
			}
		}
	}()

	// The files outlive the context that Parallel passes, so they are opened with ctx.
	err := Parallel(ctx, r.h, g.Readers, len(files), func(_ context.Context, i int) (err error) {
		open[i], err = r.open(ctx, files[i])
		return err
	})
	if err != nil {
		return err
	}

	clicks, batchBytes := open[len(criteoRows)], int64(g.Batch*clickBytes)
	for i := range g.Batches {
		batch := Shuffled(i, g.Batches, r.key(forOrder, p.Number))
		if err := clicks.at(p, int64(batch)*batchBytes, batchBytes); err != nil {
			return err
		}

		pages := g.pages(r.scope, batch)
		err := Parallel(ctx, r.h, g.Readers, len(pages), func(_ context.Context, i int) error {
			table := open[pages[i].table]
			offset := pages[i].offset
			began := r.h.Now()
			err := table.at(p, offset, min(int64(g.PageSize), table.file.Size-offset))
			p.observe(r.h.Now().Sub(began))
			return err
		})

		for k := 0; k < g.Batch && err == nil; k++ {
			err = samples.Send(ctx, struct{}{})
		}

		if err != nil {
			return err
		}
	}
	return nil
}
