package redisconn

// respCounter counts the complete messages in one direction of a RESP2 stream.
type respCounter struct {
	messages int
	invalid  bool // the stream is not RESP2, so the count means nothing

	missing  int  // values that the current message still needs
	skip     int  // bytes of a bulk string that are still to come, with its CRLF
	kind     byte // the first byte of the current line; 0 between lines
	length   int  // the number on that line
	negative bool
}

// scan takes the next bytes of the stream.
func (r *respCounter) scan(p []byte) {
	for len(p) > 0 && !r.invalid {
		if r.skip > 0 {
			n := min(r.skip, len(p))
			r.skip -= n
			p = p[n:]
			if r.skip == 0 {
				r.endValue()
			}
			continue
		}
		b := p[0]
		p = p[1:]
		switch {
		case r.kind == 0:
			r.kind = b
			r.length = 0
			r.negative = false
			r.missing = max(r.missing, 1)
			r.invalid = b != '$' && b != '*' && b != '+' && b != '-' && b != ':'
		case b == '\n':
			r.endLine()
		case b == '-':
			r.negative = true
		case b != '\r':
			r.length = 10*r.length + int(b-'0')
		}
	}
}

func (r *respCounter) endLine() {
	switch {
	case r.kind == '$' && !r.negative:
		r.skip = r.length + len("\r\n")
	case r.kind == '*' && !r.negative:
		r.missing += r.length
		r.endValue()
	default:
		r.endValue()
	}
	r.kind = 0
}

func (r *respCounter) endValue() {
	r.missing--
	if r.missing == 0 {
		r.messages++
	}
}

// isWhole reports whether the stream ends with a complete message.
func (r *respCounter) isWhole() bool { return r.missing == 0 && !r.invalid }
