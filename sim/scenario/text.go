package scenario

import (
	"fmt"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/config"
)

// MarshalYAML implements yaml.Marshaler. It uses the largest unit that represents the size exactly.
func (s Size) MarshalYAML() (any, error) { return config.Size(s).String(), nil }

// Text returns the scenario as YAML that Parse accepts, so that a generated scenario can be saved,
// edited and rerun.
func (s *Scenario) Text() (string, error) {
	text, err := yaml.Marshal(s)
	if err != nil {
		return "", fmt.Errorf("scenario %q: %w", s.Name, err)
	}
	return string(text), nil
}
