package harness

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/plot"
)

// The files that every results directory has.
const (
	ManifestFile = "manifest.json"
	RawFile      = "raw.csv"
	TableFile    = "table.md"
)

// rawHeader names the columns of raw.csv. Each row has a value in exactly one of the last two.
var rawHeader = []string{"case", "system", "x", "run", "metric", "measured", "simulated"}

// CheckDir returns an error unless the results of an experiment can be written to dir without
// replacing anything but earlier results of that experiment. Call it before the experiment runs.
func CheckDir(dir, experiment string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("check the output directory: %w", err)
	}

	if len(entries) > 0 {
		if old, err := readManifest(dir); err != nil {
			return fmt.Errorf("%s is not empty and holds no earlier results: choose a new directory", dir)
		} else if old.Experiment != experiment {
			return fmt.Errorf("%s holds the results of %s: choose another directory for %s",
				dir, old.Experiment, experiment)
		}
	}

	existing := dir
	for _, err := os.Stat(existing); errors.Is(err, fs.ErrNotExist); _, err = os.Stat(existing) {
		existing = filepath.Dir(existing)
	}

	probe, err := os.CreateTemp(existing, ".forebay-lab-")
	if err != nil {
		return fmt.Errorf("results cannot be written to %s: %w", dir, errors.Unwrap(err))
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// Write writes the manifest, the raw data, the table, the figures and any extra files to dir. It
// replaces the files of earlier results there, and leaves all other files alone. If a figure cannot
// be drawn, Write still saves the data and then returns the error.
func (r *Result) Write(dir string, figures []plot.Figure, extra map[string][]byte) error {
	r.Manifest.Rows = len(r.Samples)
	if r.Manifest.Seconds == 0 {
		// Results that are written again keep their duration.
		r.Manifest.Seconds = math.Ceil(time.Since(r.Manifest.Time).Seconds())
	}

	files := map[string][]byte{}
	if len(r.Samples) > 0 {
		raw, err := r.raw()
		if err != nil {
			return err
		}
		files[RawFile], files[TableFile] = raw, []byte("# "+r.Manifest.Experiment+"\n\n"+r.Table(true))
	}

	maps.Copy(files, extra)
	var drawErr error
	for _, f := range figures {
		drawn, err := plot.Render(f)
		drawErr = errors.Join(drawErr, err)
		maps.Copy(files, drawn)
	}

	r.Manifest.Files = slices.Sorted(maps.Keys(files))
	var manifest bytes.Buffer
	encoder := json.NewEncoder(&manifest)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(r.Manifest); err != nil {
		return err
	}

	files[ManifestFile] = manifest.Bytes()
	return errors.Join(replaceFiles(dir, r.Manifest.Experiment, files), drawErr)
}

// replaceFiles replaces the results in dir. It locks dir, so that two commands cannot both find it
// empty.
func replaceFiles(dir, experiment string, files map[string][]byte) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	lock, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer lock.Close()

	_ = unix.Flock(int(lock.Fd()), unix.LOCK_EX) // Some network file systems have no locks.
	if err := CheckDir(dir, experiment); err != nil {
		return err
	}

	old, _ := readManifest(dir) // A new directory has no manifest.
	// Write the manifest last, so that it never describes files that are not there yet.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(name string) bool { return name == ManifestFile })
	for _, name := range append(names, ManifestFile) {
		if err := ReplaceFile(filepath.Join(dir, name), files[name]); err != nil {
			return fmt.Errorf("write the results: %w", err)
		}
	}

	for _, name := range old.Files {
		if files[name] == nil && name == filepath.Base(name) {
			_ = os.Remove(filepath.Join(dir, name)) // The user may have removed it already.
		}
	}
	return nil
}

// ReplaceFile atomically creates or replaces the file at path. If path is a symbolic link, it
// replaces the link instead of writing to the link's target.
func ReplaceFile(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename
	_, err = f.Write(data)
	if err := errors.Join(err, f.Chmod(0o644), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// raw returns the contents of raw.csv.
func (r *Result) raw() ([]byte, error) {
	rows := [][]string{rawHeader}
	for _, s := range r.Samples {
		if !finite(s.Value) {
			return nil, fmt.Errorf("%s: %s is %v", s.Point, s.Metric, s.Value)
		}

		// Seven digits keep counts below ten million exact. Exponents would confuse spreadsheets.
		rounded, _ := strconv.ParseFloat(strconv.FormatFloat(s.Value, 'g', 7, 64), 64)
		measured := strconv.FormatFloat(rounded, 'f', -1, 64)
		simulated := ""
		if s.Simulated {
			measured, simulated = simulated, measured
		}

		rows = append(rows, []string{
			s.Case, s.System, strconv.FormatFloat(s.X, 'f', -1, 64), strconv.Itoa(s.Run), s.Metric, measured, simulated,
		})
	}

	var b bytes.Buffer
	err := csv.NewWriter(&b).WriteAll(rows)
	return b.Bytes(), err
}

func readManifest(dir string) (m Manifest, err error) {
	text, err := os.ReadFile(filepath.Join(dir, ManifestFile))
	if err != nil {
		return m, fmt.Errorf("read the results in %s: %w", dir, err)
	}
	if err := json.Unmarshal(text, &m); err != nil || m.Experiment == "" {
		return Manifest{}, fmt.Errorf("%s was not written by forebay-lab", filepath.Join(dir, ManifestFile))
	}
	return m, nil
}

// ErrNoData is the error for a results directory that has a manifest but no raw.csv.
var ErrNoData = errors.New("the results have no " + RawFile)

// Read reads the manifest and the raw data in a results directory. With ErrNoData, it also returns
// a result that has only the manifest.
func Read(dir string) (*Result, error) {
	m, err := readManifest(dir)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(m.Files, RawFile) {
		return &Result{Manifest: m}, fmt.Errorf("read %s: %w", dir, ErrNoData)
	}

	f, err := os.Open(filepath.Join(dir, RawFile))
	if err != nil {
		return nil, fmt.Errorf("read the results in %s: %w", dir, err)
	}
	defer f.Close()

	samples, err := parseRaw(f)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	if len(samples) != m.Rows {
		return nil, fmt.Errorf("%s has %d rows, but %d were written: restore it, or run the experiment again",
			f.Name(), len(samples), m.Rows)
	}
	return &Result{Manifest: m, Samples: samples}, nil
}

// parseRaw parses the contents of raw.csv.
func parseRaw(in io.Reader) (samples []Sample, err error) {
	rows := csv.NewReader(in)
	if head, err := rows.Read(); err != nil || !slices.Equal(head, rawHeader) {
		return nil, fmt.Errorf("the first line must have the columns %v", rawHeader)
	}

	for {
		row, err := rows.Read()
		if errors.Is(err, io.EOF) {
			return samples, nil
		} else if err != nil {
			return nil, err
		}

		s := Sample{Point: Point{Case: row[0], System: row[1]}, Metric: row[4], Simulated: row[5] == ""}
		var errs [3]error
		s.X, errs[0] = strconv.ParseFloat(row[2], 64)
		s.Run, errs[1] = strconv.Atoi(row[3])
		s.Value, errs[2] = strconv.ParseFloat(row[5]+row[6], 64)
		if errors.Join(errs[:]...) != nil || (row[5] != "" && row[6] != "") || !finite(s.X+s.Value) {
			line, _ := rows.FieldPos(0)
			return nil, fmt.Errorf("line %d: want numbers for x and run, and for either measured or simulated", line)
		}
		samples = append(samples, s)
	}
}
