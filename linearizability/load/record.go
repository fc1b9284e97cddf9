package load

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
)

// recordUnitBytes divides the size of every record. An appended record has exactly this size, so it
// never crosses a page boundary, at which a local file system may show half of a write.
const recordUnitBytes = 64

// encodeRecord returns a record: a line with its name and size, and then bytes that depend on both.
// A reader can therefore verify every byte of a file. name must be short and contain no spaces.
func encodeRecord(name string, sizeBytes int) []byte {
	record := make([]byte, sizeBytes)
	n := copy(record, fmt.Sprintln(name, sizeBytes))
	_, _ = rand.NewChaCha8(sha256.Sum256(record[:n])).Read(record[n:]) // It cannot fail.
	return record
}

// describeContent returns the names of the records in data, joined by "+". Anything else is
// described in words that no write uses, so that the model rejects the read.
func describeContent(data []byte) string {
	if len(data) == 0 {
		return "empty"
	}

	var names []string
	for rest := data; len(rest) > 0; {
		var name string
		var size int
		head := rest[:min(len(rest), recordUnitBytes)]
		_, err := fmt.Sscanln(string(head), &name, &size)
		if err != nil || size < recordUnitBytes || size > len(rest) ||
			!bytes.HasPrefix(rest, encodeRecord(name, size)) {
			line, _, _ := bytes.Cut(head, []byte("\n"))
			names = append(names, fmt.Sprintf("%d damaged bytes that begin with %.20q", len(rest), line))
			break
		}

		names = append(names, name)
		rest = rest[size:]
	}
	return strings.Join(names, "+")
}
