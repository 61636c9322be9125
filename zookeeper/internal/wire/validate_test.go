package wire

import (
	"math/rand/v2"
	"testing"
)

// Reading an answer with random content never panics.
func TestAnswersOfAnything(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 3))
	for range 100_000 {
		p := make([]byte, random.IntN(120))
		for i := range p {
			if random.IntN(3) == 0 { // most lengths are short then
				p[i] = byte(random.Uint32())
			}
		}
		for _, op := range []int32{OpChildren, OpGetData, OpGetACL, OpCreate2, OpMulti} {
			(&Decoder{Rest: p}).Validate(op)
		}
	}
}
