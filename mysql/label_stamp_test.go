package mysql

import (
	"os"
	"strings"
	"testing"
)

func TestStampDigit_Format(t *testing.T) {
	page, err := os.ReadFile("../docs/internals/format.md")
	if err != nil {
		t.Fatal(err)
	}
	if name := stampDigit(lockName("", "sku:42"), 2, 0xc) + "7"; !strings.Contains(string(page), "`"+name+"`") {
		t.Errorf("docs/internals/format.md does not have %s", name)
	}
}
