package cmdline

import (
	"encoding/json/jsontext"
	"errors"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
)

var (
	optionLine = regexp.MustCompile(`^(?:export\s+)?([a-z][a-z0-9_.-]*)\s*=(.*)$`)
	// quotedValue matches one string in quotes, which only a comment may follow.
	quotedValue = regexp.MustCompile(`^('[^']*'|"(\\.|[^"\\])*")(\s+#.*)?$`)
	comment     = regexp.MustCompile(`\s#`)
	// nearComment matches what other formats, or people, may take for the start of a comment.
	nearComment = regexp.MustCompile(`#\s|\s;|\s//`)
)

// readOptions adds the options in a local file to out. Its errors include no value.
func readOptions(file string, out map[string]string) error {
	const op = "read options from"
	text, err := textfile.ReadUpTo(file, dfs.MaxMountBytes)
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, op, file, "%v: give a file with lines of key=value", errors.Unwrap(err))
	}
	if len(text) == 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, file, "it is empty: give a file with lines of key=value")
	}

	for i, line := range textfile.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		match := optionLine.FindStringSubmatch(line)
		if match == nil {
			return dfs.Errorf(dfs.InvalidArgument, op, file, "line %d is not key=value with a key in lower case", i+1)
		}

		out[match[1]], err = optionValue(match[1], match[2])
		if err != nil {
			return dfs.Errorf(dfs.InvalidArgument, op, file, "line %d: the value of %s %v", i+1, match[1], err)
		}
	}
	return nil
}

// optionValue decodes the text after the equals sign. A value without quotes is literal, because
// secrets contain "#", "$", quotes and backslashes, which a dotenv parser would change.
func optionValue(key, text string) (string, error) {
	value := strings.TrimSpace(text)
	first, _ := utf8.DecodeRuneInString(value)
	switch start := comment.FindStringIndex(text); {
	case first == '"' || first == '\'':
		var ok bool
		value, ok = unquote(value)
		if !ok {
			return "", errors.New("is not one quoted string: check its quotes, and put backslashes in single quotes")
		}
	case strings.ContainsRune("“”„‘’", first):
		return "", errors.New("begins with a typographic quote: use ' or \"")
	case start != nil && !holdsSecret(key):
		value = strings.TrimSpace(text[:start[0]])
	case start != nil || nearComment.MatchString(text):
		return "", errors.New("may or may not include a comment: put the value in quotes, and a comment after \" #\"")
	}

	if !utf8.ValidString(value) {
		return "", errors.New("is in another encoding: save the file as UTF-8")
	}
	return value, nil
}

// unquote decodes a quotedValue. It leaves text that is not UTF-8 for the caller to refuse.
func unquote(text string) (value string, ok bool) {
	match := quotedValue.FindStringSubmatch(text)
	if match == nil {
		return "", false
	}

	quoted := match[1]
	if quoted[0] == '\'' || !utf8.ValidString(quoted) {
		return quoted[1 : len(quoted)-1], true
	}

	decoded, err := jsontext.AppendUnquote(nil, quoted)
	return string(decoded), err == nil
}
