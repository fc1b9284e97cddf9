package main

import (
	"strings"
	"testing"
)

// TestStrict checks that strict adds a UTF-8 check to every string decode, validates skipped
// fields, and leaves other code unchanged.
func TestStrict(t *testing.T) {
	code := "package p\nimport (\nfmt \"fmt\"\n)\nfunc f(dAtA []byte) (a string, b []string, err error) {\n" +
		"iNdEx, postIndex, end := 0, 1, 2\n" +
		"a = string(dAtA[iNdEx:postIndex])\nb = append(b, string(dAtA[iNdEx:end]))\n" +
		"skippy, err := protohelpers.Skip(dAtA[iNdEx:])\n\tif err != nil {\n\t\treturn err\n\t}\n" +
		"return a, b, fmt.Errorf(a)\n}\n"

	got := strict(code)
	for _, want := range []string{
		"\tutf8 \"unicode/utf8\"\n",
		"\tprotowire \"google.golang.org/protobuf/encoding/protowire\"\n",
		"\tif !utf8.Valid(dAtA[iNdEx:postIndex]) {\n\t\treturn fmt.Errorf(\"proto: a string is not valid " +
			"UTF-8\")\n\t}\n\ta = string(",
		"\tif !utf8.Valid(dAtA[iNdEx:end]) {\n\t\treturn fmt.Errorf(\"proto: a string is not valid " +
			"UTF-8\")\n\t}\n\tb = append(",
		"\tnumber, _, skippy := protowire.ConsumeField(dAtA[iNdEx:])\n\tif skippy < 0 || number > " +
			"protowire.MaxValidNumber {\n\t\treturn fmt.Errorf(",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}

	if plain := "package p\nimport (\n)\n  var x = 1\n"; strict(plain) != plain {
		t.Errorf("a file without decoders became\n%s", strict(plain))
	}
	if broken := strict("not Go\nstring(dAtA[iNdEx:end])\n"); !strings.Contains(broken, "utf8.Valid") {
		t.Errorf("code that cannot be formatted became %q", broken)
	}
}
