package spec

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestUnderStoreConfig checks that scenario keys override the values of an under-store preset, and
// that invalid values are rejected.
func TestUnderStoreConfig(t *testing.T) {
	object, err := UnderStore{Model: storeObject}.Resolve()
	if err != nil || object.StreamBytes == 0 {
		t.Fatalf("%+v, %v", object, err)
	}

	m, err := UnderStore{Model: storeObject, Requests: 7, ErrorRate: 0.5}.Resolve()
	if err != nil || m.Requests != 7 || m.ErrorRate != 0.5 || m.StreamBytes != object.StreamBytes {
		t.Errorf("%+v, %v", m, err)
	}

	for want, u := range map[string]UnderStore{
		"store.model": {Model: "tape"}, "store.requests": {Requests: -1}, "store: ": {ErrorRate: 2},
	} {
		if _, err := u.Resolve(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", u, err, want)
		}
	}

	for want, f := range map[string]Fault{
		"apply only to brownout": {Kind: KindOutage, Slow: 2}, "a brownout needs": {Kind: KindBrownout},
		"": {Kind: KindBrownout, Slow: 2},
	} {
		if err := f.checkStore(); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%+v: %v, want %q", f, err, want)
		}
	}
}

// TestGroups checks that, for any weights, group sizes are nonzero, close to proportional, and add
// up to the number of clients.
func TestGroups(t *testing.T) {
	for clients := 3; clients < 60; clients++ {
		for _, weights := range [][]int{{1, 1, 1}, {1000, 1, 1}, {1, 1, 1000}, {3, 5, 7}, {1, 1000, 1}} {
			s := &Scenario{Clients: clients}
			total := 0
			for i, w := range weights {
				s.Groups = append(s.Groups,
					Group{Name: fmt.Sprint(i), Weight: w, Workload: Workload{Rate: 1, Mix: map[string]int{"stat": 1}}})
				total += w
			}

			if err := s.checkGroups(); err != nil {
				t.Fatal(err)
			}

			sum := 0
			for i, g := range s.ClientGroups() {
				sum += g.Clients
				exact := float64(clients*weights[i]) / float64(total)
				if g.Clients < 1 || float64(g.Clients) > exact+2 || float64(g.Clients) < exact-2 {
					t.Errorf("%d clients by %v: group %d has %d", clients, weights, i, g.Clients)
				}
			}

			if sum != clients {
				t.Errorf("%d clients by %v: %d are in groups", clients, weights, sum)
			}
		}
	}
}

// TestProfileNames checks that profiles name only existing operations and faults.
func TestProfileNames(t *testing.T) {
	for _, p := range profiles {
		for _, name := range slices.Concat(p.operations, p.moreOperations) {
			if !slices.Contains(OperationNames(), name) {
				t.Errorf("profile %s: no operation %q", p.name, name)
			}
		}
		for _, kind := range slices.Concat(p.faults, p.oneOf, p.moreFaults) {
			if !slices.Contains(FaultKinds, kind) {
				t.Errorf("profile %s: no fault %q", p.name, kind)
			}
		}
	}
}

// TestSwarmIsValid checks that every swarm scenario is valid and deterministic, and that no fault
// overlaps itself.
func TestSwarmIsValid(t *testing.T) {
	for seed := range uint64(500) {
		s := Swarm(seed, nil)
		if err := s.Check(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if again := Swarm(seed, nil); fmt.Sprintf("%+v", again) != fmt.Sprintf("%+v", s) {
			t.Fatalf("seed %d has two scenarios", seed)
		}

		for _, f := range s.Faults {
			if f.Every > 0 && f.Every <= f.For {
				t.Errorf("seed %d: %+v overlaps itself", seed, f)
			}
		}
	}
}

// TestSwarmCoverage checks that the scenarios cover all operations, and that no fault kind is very
// rare or in most of them. The rarest are in 1.7%, so it takes many seeds to rule out chance.
func TestSwarmCoverage(t *testing.T) {
	const seeds = 8000
	kinds := map[string]int{}
	weights := map[string]int{}
	for seed := range uint64(seeds) {
		s := Swarm(seed, nil)
		for name, weight := range s.Mix {
			weights[name] += weight
		}

		for _, f := range s.Faults {
			kinds[f.Kind]++
		}
	}

	for _, name := range SwarmOperations() {
		if weights[name] == 0 {
			t.Errorf("no seed has the operation %s", name)
		}
	}

	for _, kind := range SwarmFaults() {
		if kinds[kind] < seeds/100 || kinds[kind] > seeds/2 {
			t.Errorf("%s is in %d swarms of %d", kind, kinds[kind], seeds)
		}
	}
}

// TestSwarms checks that swarm scenarios are deterministic, survive a round trip through YAML, and
// use only the requested faults.
func TestSwarms(t *testing.T) {
	for seed := range uint64(300) {
		s := Swarm(seed, nil)
		if !reflect.DeepEqual(s, Swarm(seed, nil)) {
			t.Fatalf("seed %d has two scenarios", seed)
		}

		text, err := s.Text()
		if err != nil {
			t.Fatal(err)
		}

		back, err := Parse([]byte(text))
		if err != nil {
			t.Fatalf("seed %d cannot be run: %v\n%s", seed, err, text)
		}

		if again, err := back.Text(); err != nil || again != text {
			t.Fatalf("seed %d changed in a round trip, %v:\n%s\n%s", seed, err, text, again)
		}

		for _, f := range s.Faults {
			if f.Every != 0 && f.Every <= f.For {
				t.Errorf("seed %d: %+v overlaps itself", seed, f)
			}
		}

		for _, f := range Swarm(seed, []string{"drift"}).Faults {
			if f.Kind != "drift" {
				t.Errorf("seed %d: %+v was not requested", seed, f)
			}
		}
	}
}

// TestTablePaths checks that TablePath matches the paths of the dataset.
func TestTablePaths(t *testing.T) {
	d := Tables{Count: 12_345, Size: 1 << 20}.Dataset()
	for _, i := range []int{0, 1, 99, 100, 101, 9_999, 10_000, 12_344} {
		if got, want := string(TablePath(i)), "/"+d.Path(i); got != want {
			t.Errorf("table %d: TablePath = %s, but the dataset has %s", i, got, want)
		}
	}
}

// TestExpandWeights checks that keys are repeated by weight in a deterministic order.
func TestExpandWeights(t *testing.T) {
	for range 20 {
		if got := ExpandWeights(OperationNames(), map[string]int{"write": 1, "list": 0, "read": 3}); !slices.Equal(got,
			[]string{"read", "read", "read", "write"}) {
			t.Fatalf("%v", got)
		}
	}
}

// TestParseFaults checks valid lists, and that errors list the valid kinds.
func TestParseFaults(t *testing.T) {
	for text, want := range map[string][]string{
		"all": nil, "none": {}, "drift": {"drift"}, "kill-all,drift,drift": {"drift", "kill-all"},
	} {
		if got, err := ParseFaults(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}

	for _, text := range []string{"", "drift,", "kill"} {
		if _, err := ParseFaults(text); err == nil || !strings.Contains(err.Error(), "kill-all") {
			t.Errorf("%q: %v", text, err)
		}
	}

	if s := Swarm(5, []string{}); len(s.Faults) != 0 {
		t.Errorf("none: %v", s.Faults)
	}
}

// TestGroupsShareClients checks that clients are divided by weight and that no group is empty.
func TestGroupsShareClients(t *testing.T) {
	for _, c := range []struct {
		clients int
		weights []int
		want    []int
	}{{100, []int{1, 3}, []int{25, 75}}, {3, []int{1000, 1, 1}, []int{1, 1, 1}}, {10, []int{1, 1, 1}, []int{3, 4, 3}},
		{2, []int{1, 1000}, []int{1, 1}}} {
		s := &Scenario{Clients: c.clients}
		for _, w := range c.weights {
			s.Groups = append(s.Groups, Group{Weight: w})
		}

		var got []int
		for _, g := range s.ClientGroups() {
			got = append(got, g.Clients)
		}

		if !slices.Equal(got, c.want) {
			t.Errorf("%d clients by %v: %v, want %v", c.clients, c.weights, got, c.want)
		}
	}
}

// TestInvalidWorkloads checks that invalid workloads are rejected with errors that name all
// offending keys.
func TestInvalidWorkloads(t *testing.T) {
	const base = "workers: 1\nclients: 4\nduration: 1s\nfiles: 10\n"
	const good = base + "rate: 1\nmix: {stat: 1}\n"
	for text, want := range map[string]string{
		good + "batch: -1\n":                    "batch is -1",
		good + "order: sorted\n":                `order is "sorted"`,
		good + "hot: {files: 11, share: 0.5}\n": "hot.files is 11",
		good + "hot: {files: 1}\n":              "a share of 0",
		good + "hot: {files: 1, share: 1.5}\n":  "a share of 1.5",
		good +
			"order: epochs\nhot: {files: 1, share: 0.5}\n": "hot cannot be combined",
		good + "hot: {file: 1}\n":                  "field file",
		good + "tables: {count: 1}\n":              "tables.size is 0",
		good + "tables: {count: -1, size: 1MiB}\n": "tables.count",
		good + "blocks: -3\n":                      "blocks is -3",
		good +
			"store: {model: tape}\n": `store.model is "tape"`,
		good + "store: {errorRate: 2}\n":                         "error rate",
		good + "store: {requests: -1}\n":                         "store.requests",
		good + "faults: [{at: 0s, kind: brownout}]\n":            "a brownout needs",
		good + "faults: [{at: 0s, kind: brownout, slow: 0.5}]\n": "slow by 0.5",
		good +
			"faults: [{at: 0s, kind: outage, errors: 0.5}]\n": "apply only to brownout",
		base + "groups: [{weight: 0, rate: 1, mix: {stat: 1}}]\n": "group 1: weight",
		base + "groups: [{weight: 1, rate: 0, mix: {sing: 1}}]\n": "group 1: rate",
		base +
			"rate: 1\ngroups: [{weight: 1, rate: 1, mix: {stat: 1}}]\n": "rate must be set per group",
		base +
			"mix: {stat: 1}\ngroups: [{weight: 1, rate: 1, mix: {stat: 1}}]\n": "mix must be set per group",
		base + "groups: [" + strings.Repeat("{weight: 1, rate: 1, mix: {stat: 1}},", 5) +
			"]\n": "number of groups is 5",
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want an error with %q", text, err, want)
		}
	}

	_, err := Parse([]byte(base + "groups: [{weight: 0, rate: 0, batch: -1, mix: {sing: 1}}]\n"))
	for _, want := range []string{"weight", "rate", "batch", "sing"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not mention %s", err, want)
		}
	}
}
