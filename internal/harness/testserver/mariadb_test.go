package testserver

import "testing"

func TestMariaDBsStartSideBySide(t *testing.T) {
	for name, o := range map[string]MariaDBOptions{"tuned": {}, "stock": {Stock: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if err := NeedMariaDBWith(t, o).Restart(); err != nil {
				t.Fatal(err)
			}
		})
	}
}
