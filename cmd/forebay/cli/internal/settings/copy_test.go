package settings

import (
	"os"
	"strings"
	"testing"
)

// rewrite returns a function that replaces a configuration file and updates its copy. That function
// returns the copy's client.user, and the results of Update.
func rewrite(t *testing.T) func(text string) (user string, unknown []string, err error) {
	dir := t.TempDir()
	conf := Loader{Environ: []string{"FOREBAY_CONFIG=" + dir + "/original"}}
	c := conf.UseCopy(dir + "/copy")

	return func(text string) (string, []string, error) {
		if err := os.WriteFile(dir+"/original", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		unknown, updateErr := c.Update()
		child := conf
		loaded, err := child.Load(nil)
		if err != nil {
			t.Fatalf("after %q, the copy is invalid: %v", text, err)
		}
		return loaded.Config.Client.User, unknown, updateErr
	}
}

// TestCopy checks that a copy follows a file for a newer build as far as this build can.
func TestCopy(t *testing.T) {
	update := rewrite(t)
	for _, step := range []struct {
		text, user, unknown string
		invalid             bool
	}{
		{text: "client: {user: a}", user: "a"},
		{text: "client: {use: 1, user: b}\nfuture: {key: 1}", user: "b", unknown: "client.use future"},
		{text: "client: {user: c, writetype: FUTURE}", user: "b", invalid: true},
		{text: "client: {", user: "b", invalid: true},
		{text: "client.user: d\nmaster: {journal: {future: 1}}", user: "d", unknown: "master.journal.future"},
	} {
		user, unknown, err := update(step.text)
		if user != step.user || strings.Join(unknown, " ") != step.unknown || (err != nil) != step.invalid {
			t.Errorf("%q gave the user %q, the unknown keys %q and the error %v", step.text, user, unknown, err)
		}
	}
}

// FuzzCopy checks that no file makes the copy invalid.
func FuzzCopy(f *testing.F) {
	f.Add("future: &a {user: x}\nclient: *a")
	f.Add("client: &a {future: *a, [1]: 2}")
	f.Fuzz(func(t *testing.T, text string) {
		update := rewrite(t)
		update("")
		update(text)
	})
}
