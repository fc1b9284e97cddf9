// Command strictproto makes the decoders that vtprotobuf has generated as strict as the standard
// one. It rewrites the given files.
package main

import (
	"fmt"
	"go/format"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

func main() {
	for _, path := range os.Args[1:] {
		code, err := os.ReadFile(path)
		if err == nil {
			err = os.WriteFile(path, []byte(strict(string(code))), 0o644)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
}

var (
	decodesString = regexp.MustCompile(`(?m)^.*\bstring\(dAtA\[iNdEx:(\w+)\]\).*$`)
	skipsUnknown  = regexp.MustCompile(
		`skippy, err := protohelpers\.Skip\(dAtA\[iNdEx:\]\)\s+if err != nil \{\s+return err\s`)
)

// strict patches vtprotobuf's decoders to reject what the standard decoder rejects: invalid UTF-8
// in strings, and malformed unknown fields, which would make printing the message panic. Other code
// is returned unchanged.
func strict(code string) string {
	checked := decodesString.ReplaceAllString(code,
		"if !utf8.Valid(dAtA[iNdEx:$1]) {\nreturn fmt.Errorf(\"proto: a string is not valid UTF-8\")\n}\n$0")
	checked = skipsUnknown.ReplaceAllString(checked, "number, _, skippy := protowire.ConsumeField(dAtA[iNdEx:])\nif "+
		"skippy < 0 || number > protowire.MaxValidNumber {\nreturn fmt.Errorf(\"proto: an unknown field is "+
		"malformed\")\n")
	for _, path := range []string{"unicode/utf8", "google.golang.org/protobuf/encoding/protowire"} {
		name := filepath.Base(path)
		if strings.Contains(checked, name+".") {
			checked = strings.Replace(checked, "import (", fmt.Sprintf("import (\n%s %q", name, path), 1)
		}
	}

	formatted, err := format.Source([]byte(checked))
	if err != nil || checked == code {
		// Formatting fails only if the patterns above no longer fit the plugin's output. Return the
		// unformatted code, so that the compiler reports the broken line.
		return checked
	}
	return string(formatted)
}
