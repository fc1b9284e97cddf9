package mountcheck

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
)

// A content consists of lines of equal length. Each holds a version, the line's offset and a
// checksum of the file's name, so every part of a read shows where it came from.
const (
	lineBytes = 32
	offsetEnd = 22 // the position after the offset's last digit
)

func line(name string, version, offset int) []byte {
	return fmt.Appendf(nil, "v%010d %010d %08x\n", version, offset, crc32.ChecksumIEEE([]byte(name)))
}

// versionOf returns the version that a line names, or 0 if it names none.
func versionOf(line []byte) int {
	if len(line) < lineBytes || line[0] != 'v' {
		return 0
	}
	version, _ := strconv.Atoi(string(line[1:11])) // It returns 0 for other text.
	return max(version, 0)
}

// A layout returns the content of a version of a file. Versions count from 1.
type layout func(name string, version int) []byte

// fixedLength returns the layout in which all versions have the same number of lines.
func fixedLength(lines int) layout {
	return func(name string, version int) []byte {
		// Formatting every line would take most of a run's CPU time.
		data := bytes.Repeat(line(name, version, 0), lines)
		for offset := 0; offset < len(data); offset += lineBytes {
			digits := strconv.Itoa(offset)
			copy(data[offset+offsetEnd-len(digits):], digits)
		}
		return data
	}
}

// varyingLength is a layout of 4 to 12 KiB, whose versions grow and shrink. The number of lines is
// odd, so that no version ends at a page boundary.
func varyingLength(name string, version int) []byte {
	return fixedLength(129+2*(version*47%127))(name, version)
}

// growing is the layout in which each version adds one line.
func growing(name string, version int) (data []byte) {
	for v := 1; v <= version; v++ {
		data = append(data, line(name, v, len(data))...)
	}
	return data
}

// wholeVersion returns the version, up to newest, of which data is the whole content, or else 0.
func (l layout) wholeVersion(name string, data []byte, newest int) int {
	version := versionOf(data[max(len(data)-lineBytes, 0):])
	if version == 0 || version > newest || !bytes.Equal(data, l(name, version)) {
		return 0
	}
	return version
}

// describe says what data, which is not a whole version up to newest, consists of.
func (l layout) describe(name string, data []byte, newest int) string {
	if len(data) == 0 {
		return "an empty file"
	}

	type extent struct{ version, lengthBytes int }
	var extents []extent
	offset := 0
	for chunk := range slices.Chunk(data, lineBytes) {
		version := versionOf(chunk)
		if version > newest || !bytes.Equal(chunk, line(name, version, offset)) {
			version = 0
		}
		if len(extents) == 0 || extents[len(extents)-1].version != version {
			extents = append(extents, extent{version: version})
		}

		extents[len(extents)-1].lengthBytes += len(chunk)
		offset += len(chunk)
	}

	if only := extents[0].version; len(extents) == 1 && only > 0 {
		return fmt.Sprintf("only %d of the %d bytes of version %d", len(data), len(l(name, only)), only)
	}

	const maxExtents = 3
	var parts []string
	for _, e := range extents[:min(len(extents), maxExtents)] {
		if e.version == 0 {
			parts = append(parts, fmt.Sprintf("%d bytes that were never written there", e.lengthBytes))
		} else {
			parts = append(parts, fmt.Sprintf("%d bytes of version %d", e.lengthBytes, e.version))
		}
	}

	if len(extents) > maxExtents {
		parts = append(parts, "more")
	}
	return strings.Join(parts, ", then ")
}
