package spec

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

// keysOf returns the YAML keys of t, including those of nested types.
func keysOf(t reflect.Type) (keys []string) {
	for t.Kind() == reflect.Slice {
		t = t.Elem()
	}

	if t.Kind() != reflect.Struct {
		return nil
	}

	for field := range t.Fields() {
		key, option, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if key != "" && key != "-" {
			keys = append(keys, key)
		}
		if key != "-" || option != "" {
			keys = append(keys, keysOf(field.Type)...)
		}
	}
	return keys
}

// TestEverythingIsDocumented checks that the simulator reference mentions all keys, operations and
// faults.
func TestEverythingIsDocumented(t *testing.T) {
	text, err := os.ReadFile("../../../docs/reference/simulator.md")
	if err != nil {
		t.Fatal(err)
	}

	keys := keysOf(reflect.TypeFor[Scenario]())
	if len(keys) < 30 {
		t.Fatalf("only the keys %v were found", keys)
	}

	keys = append(keys, OperationNames()...)
	for _, name := range append(keys, FaultNames()...) {
		if !strings.Contains(string(text), "`"+name+"`") && !strings.Contains(string(text), "{"+name+",") &&
			!strings.Contains(string(text), ", "+name+"}") && !strings.Contains(string(text), ", "+name+",") {
			t.Errorf("docs/reference/simulator.md does not mention %q", name)
		}
	}
}
