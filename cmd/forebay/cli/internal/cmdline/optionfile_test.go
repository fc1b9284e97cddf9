package cmdline

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func readText(t *testing.T, text string) (map[string]string, error) {
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return StoreOptions("/", []string{"@" + file})
}

func TestOptionFile(t *testing.T) {
	for _, test := range [][3]string{
		{"owner=nobody   # runs the jobs", "owner", "nobody"},
		{"owner= # none", "owner", ""},
		{"\ufeff# caf\xe9\r\n\r\nexport owner = \"no body\" # a \"b\"\r\n", "owner", "no body"},
		{"\xff\xfea\x00=\x00b\x00\r\x00\n\x00", "a", "b"},
		{`secret_key=#a#b$c${d}=\n'e";f`, "secret_key", `#a#b$c${d}=\n'e";f`},
		{`secret_key='a #b $c\n' # prod`, "secret_key", `a #b $c\n`},
		{`secret_key="a #b $c\"\n"`, "secret_key", "a #b $c\"\n"},
		{`secret_key="\/\ud83d\ude00"`, "secret_key", "/😀"},
		{"secret_key='a\tb'", "secret_key", "a\tb"},
		{`credentials={"type": "x"}`, "credentials", `{"type": "x"}`},
	} {
		got, err := readText(t, test[0])
		if value, ok := got[test[1]]; err != nil || !ok || value != test[2] {
			t.Errorf("%q gave %q, %v", test[0], got, err)
		}
	}
}

func TestOptionFileRefused(t *testing.T) {
	for _, line := range []string{
		"secret_key=HIDDEN #x", `secret_key="HIDDEN`, `secret_key="HID"DEN`, `secret_key="HIDDEN\q"`,
		"secret_key=“HIDDEN”", "secret_key=HIDDEN\xe9", "owner=HIDDEN ; why", "HIDDEN=", "[HIDDEN]",
		"secret_key=\"HIDDEN\xe9\"", `secret_key="HIDDEN\ud83d"`,
	} {
		_, err := readText(t, "a=b\r\n"+line)
		if err == nil || !strings.Contains(err.Error(), "line 2") || strings.Contains(err.Error(), "HID") {
			t.Errorf("%q gave %v", line, err)
		}
	}
}

// FuzzOptionValue checks that a secret is never changed, unless it is in quotes.
func FuzzOptionValue(f *testing.F) {
	f.Add(`a#b$c`)
	f.Add(`"\ud83d\ude00" # x`)
	f.Fuzz(func(t *testing.T, text string) {
		got, err := optionValue("secret_key", text)
		want := strings.TrimSpace(text)
		if err == nil && got != want && !strings.ContainsAny(want[:1], `"'`) {
			t.Errorf("%q became %q", text, got)
		}
	})
}
