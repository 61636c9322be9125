package wire

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

func TestDecoder_ReadsAPacketAndNoMore(t *testing.T) {
	d, err := ReadFrame(bytes.NewReader(Packet{}.Int(-7).Long(1 << 40).Flag(true).Text("a").Frame()))
	if err != nil {
		t.Fatal(err)
	}
	if i, l, f, s := d.Int(), d.Long(), d.Flag(), d.Text(); i != -7 || l != 1<<40 || !f || s != "a" || d.Bad {
		t.Errorf("got %d, %d, %v, %q; Bad is %v", i, l, f, s, d.Bad)
	}
	if i := d.Int(); i != 0 || !d.Bad {
		t.Errorf("beyond the end: got %d; Bad is %v", i, d.Bad)
	}
}

func TestReadFrame_WrongLength_Fails(t *testing.T) {
	for length, want := range map[int32]error{-1: ErrMalformed, maxFrameSize + 1: ErrMalformed, 5: io.ErrUnexpectedEOF, maxFrameSize: io.ErrUnexpectedEOF} {
		if _, err := ReadFrame(bytes.NewReader(Packet{}.Int(length, 0))); !errors.Is(err, want) {
			t.Errorf("length %d: got %v, want %v", length, err, want)
		}
	}
}
