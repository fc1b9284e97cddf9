package savings

import (
	"bytes"
	_ "embed" // for the template
	"encoding/base64"
	"html/template"

	"github.com/forebay/forebay/bench/plot"
)

//go:embed page.html
var pageSource string

// Figures returns the plots of cost, hit ratio, requests and bytes by cache size.
func (r *Report) Figures() []plot.Figure {
	cacheUnit, cacheBytes := unitOf(r.Caches[0].CacheBytes)
	figure := func(name, title, y string, value func(Estimate) float64) plot.Figure {
		with := plot.Series{Label: "Forebay"}
		without := plot.Series{Label: "no cache"}
		for _, e := range r.Caches {
			x := float64(e.CacheBytes) / cacheBytes
			with.Points = append(with.Points, plot.Point{X: x, Value: plot.Exactly(value(e))})
			without.Points = append(without.Points, plot.Point{X: x, Value: plot.Exactly(value(r.NoCache))})
		}

		return &plot.Lines{
			Name: name, Title: title, X: "cache size (" + cacheUnit + ")", Y: y, LogX: true,
			Series: []plot.Series{with, without},
		}
	}

	unit, unitBytes := unitOf(r.NoCache.Store.Bytes)
	return []plot.Figure{
		figure("cost", "Cost, including the cache", "dollars a month",
			func(e Estimate) float64 { return e.Cost.Total }),
		figure("hits", "Hit ratio, without prefetching", "reads from the cache (%)",
			func(e Estimate) float64 { return 100 * e.HitRatio }),
		figure("requests", "Requests to the store, including Forebay's own", "requests during the log",
			func(e Estimate) float64 { return float64(e.Store.Requests()) }),
		figure("bytes", "Data from the store", unit+" during the log",
			func(e Estimate) float64 { return float64(e.Store.Bytes) / unitBytes }),
	}
}

// HTML returns the report as a page that needs no other files, and names no objects.
func (r *Report) HTML() ([]byte, error) {
	type image struct{ Title, PNG string }
	var images []image
	for _, f := range r.Figures() {
		files, err := plot.Render(f)
		if err != nil {
			return nil, err
		}

		name, title := f.Describe()
		images = append(images, image{title, base64.StdEncoding.EncodeToString(files[name+".png"])})
	}

	var b bytes.Buffer
	page := template.Must(template.New("page").Parse(pageSource))
	err := page.Execute(&b, map[string]any{"Report": r, "Images": images, "Tables": r.tables()})
	return b.Bytes(), err
}
