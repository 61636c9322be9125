package wire

import "slices"

// Validate checks the body of a successful reply to op. It returns the body in a form that
// go-zookeeper reads, and the code of the first operation of a transaction that failed.
func (d *Decoder) Validate(op int32) (body []byte, code int32) {
	body = d.Rest
	switch op {
	case OpSync:
		d.SkipString()
	case OpCreate2:
		d.SkipString()
		d.Take(StatSize)
	case OpGetACL:
		for n := uint32(d.Int()); n > 0 && !d.Bad; n-- {
			d.Int() // the permissions, before the scheme and the ID
			d.SkipString()
			d.SkipString()
		}
		d.Take(StatSize)
	case OpExists:
		d.Take(StatSize)
	case OpGetData:
		d.Text()
		d.Take(StatSize)
	case OpChildren:
		for n := uint32(d.Int()); n > 0 && !d.Bad; n-- {
			d.SkipString()
		}
		d.Take(StatSize)
	case OpMulti:
		return d.validateMulti()
	}
	return body, 0
}

func (d *Decoder) validateMulti() (body Packet, code int32) {
	body = slices.Grow(body, len(d.Rest))
	for !d.Bad {
		kind := d.Int()
		extra := 0
		rest := d.Rest
		done := d.Flag()
		d.Int()
		switch {
		case done:
			return append(body.Int(kind), rest...), code
		case kind == OpError:
			if c := d.Int(); code == 0 {
				code = c
			}
		case kind == OpCreate:
			d.SkipString()
		case kind == OpCreate2, kind == OpContainer, kind == OpCreateTTL: // go-zookeeper cannot read these
			d.SkipString()
			kind = OpCreate
			extra = StatSize
		case kind == OpSetData:
			d.Take(StatSize)
		case kind != OpCheck && kind != OpDelete:
			d.Take(-1)
		}
		body = append(body.Int(kind), rest[:len(rest)-len(d.Rest)]...)
		d.Take(extra)
	}
	return nil, 0
}
