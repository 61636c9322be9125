package urlparam

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/driver"
)

var sample = Table{
	Alias("ca", "ssl_ca"), Secret("pin", "code"), Switch("tls", "ssl"), Opposite("tls", "plain"),
	Ignore("x-pool*"), IgnoreNumber("wait"), Refuse("custom_key", "use ca"), RefuseUnless("ssh", "false", "open a tunnel"),
}

func read(t *testing.T, query string) (*driver.URL, Settings) {
	t.Helper()
	u, err := driver.ParseURL("x://h?" + query)
	if err != nil {
		t.Fatal(err)
	}
	return u, sample.Read(u)
}

func TestRead_OtherSpellings_GiveTheSetting(t *testing.T) {
	for query, want := range map[string]string{
		"SSL-CA=File&sslCa=File": "ca:File", "ssl=Yes&plain=0&tls=on": "tls:true", "plain=True": "tls:false",
		"CODE=S3CR3T": "pin:S3CR3T", "x-pool-size=a&wait=5s&ssh=no": "",
	} {
		u, s := read(t, query)
		if got := fmt.Sprint(s.values); got != "map["+want+"]" || u.Check() != nil || strings.Contains(u.String(), "S3CR3T") {
			t.Errorf("%s: got %s, %v from %v; want %s and no secret", query, got, u.Check(), u, want)
		}
	}
}

func TestRead_Mistakes_NameTheRemedyAndNoValue(t *testing.T) {
	for query, want := range map[string]string{
		"ssl=1&plain=1": `"plain" conflicts with "ssl"`, "pin=a&code=S3CR3T": "conflicts", "ssl=": "false, true", "wait=soon": "number",
		"customKey=S3CR3T": "use ca", "custom_key=": "use ca", "ssh=true": "open a tunnel", "co_de=S3CR3T": "unknown", "x-poo=1": "unknown",
	} {
		u, _ := read(t, query)
		if err := u.Check(); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(fmt.Sprint(u, err), "S3CR3T") {
			t.Errorf("%s: got %v from %v, want %q and no secret", query, err, u, want)
		}
	}
}
