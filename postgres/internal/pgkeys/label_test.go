package pgkeys

import "testing"

// Other versions read these numbers: see docs/internals/format.md.
func TestLabelTag_Format(t *testing.T) {
	if got := int32(LabelTag(42) << labelTagShift >> 32); got != -860109952 {
		t.Errorf("the first number of lock 42's label is %d", got)
	}
}
