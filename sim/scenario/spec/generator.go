package spec

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/workloads"
)

// Generator returns the workload that Scenario.Workload describes, or nil if there is none. It has
// the run's seed, unless it sets its own.
func (s *Scenario) Generator(seed uint64) (*workloads.Workload, error) {
	if s.Workload == nil {
		return nil, nil
	}
	values := map[string]any{"seed": seed}
	maps.Copy(values, s.Workload)
	text, err := yaml.Marshal(values)
	if err != nil {
		return nil, err
	}
	return workloads.Parse("of the scenario", text)
}

// checkGenerator validates Scenario.Workload, and refuses the keys that it makes meaningless.
func (s *Scenario) checkGenerator() error {
	if !reflect.ValueOf(s.workload()).IsZero() || len(s.Groups)+len(s.WriteTypes) > 0 || s.Files != 0 ||
		s.FileSize != 0 || s.LargeSize != 0 {
		return errors.New("rate, batch, order, hot, zipf, mix, groups, files, fileSize, largeSize and writeTypes " +
			"cannot be combined with workload: use its own keys, such as workload.files")
	}
	size, err := s.generatorSize()
	if err == nil && size.trace.Duration+WarmUp >= s.Duration {
		return fmt.Errorf("the workload needs more than %v: raise duration", size.trace.Duration+WarmUp)
	}
	return err
}

// Notes returns what the user should know before a run: the comments at the start of its trace,
// which say whether the trace is sampled or incomplete.
func (s *Scenario) Notes() (notes []string) {
	if s.Workload != nil {
		size, _ := s.generatorSize() // Check reports any error.
		for _, comment := range size.trace.Comments {
			notes = append(notes, fmt.Sprintf("note from the trace: %q", comment))
		}
	}
	return notes
}

// workloadSize describes a workload without holding it in memory.
type workloadSize struct {
	files               int
	trace               workloads.Trace
	bytes, writtenBytes int64
}

// lastSize caches one result of generatorSize. An experiment checks many scenarios with the same
// workload, and parsing a long trace takes seconds.
var lastSize struct {
	sync.Mutex
	keys string
	workloadSize
}

// generatorSize validates Scenario.Workload and returns its size.
func (s *Scenario) generatorSize() (workloadSize, error) {
	lastSize.Lock()
	defer lastSize.Unlock()

	if keys := fmt.Sprintf("%#v", s.Workload); keys != lastSize.keys {
		w, err := s.Generator(1)
		if err != nil {
			return workloadSize{}, err
		}
		lastSize.files, lastSize.bytes, lastSize.writtenBytes = w.Size()
		lastSize.keys = keys
		lastSize.trace = w.Trace()
	}
	return lastSize.workloadSize, nil
}
