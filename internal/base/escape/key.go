package escape

import "strings"

// The bytes, besides letters and digits, that stay as they are.
const (
	segmentMarks = "-_.:@+=,"
	pathMarks    = segmentMarks + "/"
)

// KeySegment encodes s for a key in which a slash has a meaning.
func KeySegment(s string) string { return Percent(s, segmentMarks) }

// KeyPath is KeySegment, but keeps slashes.
func KeyPath(s string) string { return Percent(s, pathMarks) }

// IndexEncoded returns the index of the first character of s that KeyPath encodes, or -1.
func IndexEncoded(s string) int { return strings.IndexByte(KeyPath(s), '%') }
