package workloads

import (
	"context"
	"errors"
	"iter"
)

// olap runs queries on files with the layout of Parquet: row groups that consist of one chunk per
// column, and then a footer. A query picks one file and some of its columns.
type olap struct {
	Files           int     `yaml:"files"`
	RowGroups       int     `yaml:"rowGroups"`
	Columns         int     `yaml:"columns"`
	ChunkSize       Size    `yaml:"chunkSize"` // mean size of a column chunk
	FooterSize      Size    `yaml:"footerSize"`
	ColumnsPerQuery int     `yaml:"columnsPerQuery"`
	Zipf            float64 `yaml:"zipf"` // popularity of files and of columns
	Queries         int     `yaml:"queries"`
	Threads         int     `yaml:"threads"`
	Rounds          int     `yaml:"rounds"`
}

func (o *olap) prepare(scale float64) error {
	err := errors.Join(scaled("files", &o.Files, scale), scaled("queries", &o.Queries, scale),
		within("rowGroups", o.RowGroups, 1, 1000), within("columns", o.Columns, 1, 1000),
		within("chunkSize", o.ChunkSize, 1, maxRange/16), within("footerSize", o.FooterSize, 1, maxRange),
		within("columnsPerQuery", o.ColumnsPerQuery, 1, max(o.Columns, 1)), within("zipf", o.Zipf, 0.01, 10),
		within("threads", o.Threads, 1, maxThreads), within("rounds", o.Rounds, 1, maxRounds))
	if err != nil {
		return err
	}
	return within("the size of a file", Size(o.RowGroups*o.Columns)*o.ChunkSize, 1, maxSize)
}

// layout returns the offset of each column's chunk within a row group, followed by the size of a
// row group. Columns compress differently, so their sizes have a lognormal distribution.
func (o *olap) layout(in scope) []int64 {
	offsets := make([]int64, o.Columns+1)
	for c := range o.Columns {
		size := drawSize(in.rand(forSizes, c), lognormal, o.ChunkSize, o.ChunkSize)
		offsets[c+1] = offsets[c] + min(size, maxRange)
	}
	return offsets
}

// tailBytes is the end of a Parquet file: the length of the footer and a magic number.
const tailBytes = 8

func (o *olap) file(in scope, layout []int64, i int) File {
	return File{
		Name: in.name("table/%04d/part-%08d.parquet", i/1000, i),
		Size: int64(o.RowGroups)*layout[o.Columns] + int64(o.FooterSize) + tailBytes,
	}
}

func (o *olap) dataSet(in scope) iter.Seq[File] {
	layout := o.layout(in)
	return numbered(o.Files, func(i int) File { return o.file(in, layout, i) })
}

func (o *olap) writtenBytes() int64 { return 0 }

// run draws new queries for each round, so later rounds hit the cache only for popular data.
func (o *olap) run(ctx context.Context, r *runner) (err error) {
	layout := o.layout(r.scope)
	query := func(ctx context.Context, p *Phase, i int) error {
		rng := r.rand(forOperations, (p.Number-1)*o.Queries+i)
		f := o.file(r.scope, layout, Zipf(rng, o.Zipf, o.Files, r.key(forOrder, 0)))
		chosen := make([]bool, o.Columns)
		for range o.ColumnsPerQuery {
			c := Zipf(rng, o.Zipf, o.Columns, r.key(forOrder, 1))
			for chosen[c] {
				c = (c + 1) % o.Columns
			}
			chosen[c] = true
		}

		return r.withFile(ctx, f, func(s *stream) error {
			err := s.at(p, f.Size-tailBytes, tailBytes)
			if err == nil {
				err = s.at(p, f.Size-tailBytes-int64(o.FooterSize), int64(o.FooterSize))
			}

			for group := range int64(o.RowGroups) {
				for c := 0; c < o.Columns && err == nil; c++ {
					if chosen[c] {
						err = s.at(p, group*layout[o.Columns]+layout[c], layout[c+1]-layout[c])
					}
				}
			}
			return err
		})
	}

	for n := 1; n <= o.Rounds && err == nil; n++ {
		err = r.loop(ctx, &Phase{Name: "round", Number: n, Unit: "queries"}, o.Threads, o.Queries, query)
	}
	return err
}

// logAppend appends records to logs, and waits until each record is durable. Each log has one
// writer. At the end, all logs are read back.
type logAppend struct {
	Logs        int  `yaml:"logs"`
	InitialSize Size `yaml:"initialSize"` // size of each log before the timed appends
	Records     int  `yaml:"records"`     // per log
	RecordSize  Size `yaml:"recordSize"`
}

func (l *logAppend) prepare(scale float64) error {
	err := errors.Join(within("logs", l.Logs, 1, maxThreads), within("initialSize", l.InitialSize, 0, maxSize),
		scaled("records", &l.Records, scale), within("recordSize", l.RecordSize, 1, maxRange))
	if err != nil {
		return err
	}
	return within("the final size of a log", Size(l.size(l.Records)), 1, maxSize)
}

// size returns the length of a log after the given number of appends.
func (l *logAppend) size(records int) int64 { return int64(l.InitialSize + Size(records)*l.RecordSize) }

func (l *logAppend) dataSet(scope) iter.Seq[File] { return noFiles }

func (l *logAppend) writtenBytes() int64 { return int64(l.Logs) * l.size(l.Records) }

func (l *logAppend) run(ctx context.Context, r *runner) error {
	log := func(i, records int) File { return File{Name: r.name("logs/%04d.log", i), Size: l.size(records)} }
	if err := r.mkdirAll(ctx, r.name("logs")); err != nil {
		return err
	}

	err := Parallel(ctx, r.h, l.Logs, l.Logs, func(ctx context.Context, i int) error {
		return r.write(ctx, &Phase{}, log(i, 0))
	})
	if err != nil {
		return err
	}

	p := &Phase{Name: "append", Unit: "records", Items: int64(l.Logs * l.Records)}
	err = r.phase(p, func() error {
		return Parallel(ctx, r.h, l.Logs, l.Logs, func(ctx context.Context, i int) error {
			for n := 1; n <= l.Records && ctx.Err() == nil; n++ {
				began := r.h.Now()
				if err := r.append(ctx, p, log(i, n), int64(l.RecordSize)); err != nil {
					return err
				}
				p.observe(r.h.Now().Sub(began))
				p.done.Add(1)
			}
			return ctx.Err()
		})
	})
	if err != nil {
		return err
	}

	return r.loop(ctx, &Phase{Name: "read back", Unit: "logs"}, l.Logs, l.Logs,
		func(ctx context.Context, p *Phase, i int) error { return r.read(ctx, p, log(i, l.Records)) })
}
