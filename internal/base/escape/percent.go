// Package escape makes text fit for URLs, for a store's keys, and for a terminal. Different names have
// different keys. Package url would not do, since it cannot choose the bytes that stay.
package escape

import (
	"net/url"
	"strings"
)

// Percent replaces each byte of s, except letters, digits and marks, by a percent sign and
// two hexadecimal digits. Different strings have different encodings. It does not
// allocate if there is nothing to encode.
func Percent(s, marks string) string {
	const hex = "0123456789ABCDEF"
	escapes := 0
	for i := range len(s) {
		if !isPlain(s[i], marks) {
			escapes++
		}
	}
	if escapes == 0 {
		return s
	}
	out := make([]byte, 0, len(s)+2*escapes)
	for i := range len(s) {
		if c := s[i]; isPlain(c, marks) {
			out = append(out, c)
		} else {
			out = append(out, '%', hex[c>>4], hex[c&15])
		}
	}
	return string(out)
}

// DecodePercent decodes s once, and reports whether its encoding is valid.
func DecodePercent(s string) (string, bool) {
	decoded, err := url.PathUnescape(s)
	return decoded, err == nil
}

func isPlain(c byte, marks string) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte(marks, c) >= 0
}
