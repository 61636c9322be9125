package driver

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

var keepLocks = regexp.MustCompile(`to keep today's locks, write (".+"|'"') as (\S+)$`)

// typos are values with the text that their error must show.
var typos = map[string]string{
	"${STAGE}": "${STAGE}", "shop-${stage}": "${stage}", "${STAGE:-hunter2}": "${STAGE", "${file:/run/stage}": `"$"`,
	"$STAGE": "$STAGE", "shop$STAGE:": "$STAGE", "shop-$hunter2": `"$"`, "$user": `"$"`, "$(STAGE)": "$(STAGE)", "$[stage]": "$[stage]",
	"{{.Values.stage}}": "{{.Values.stage}}", "${{env.STAGE}}": `"$"`, "<stage>": "<stage>",

	"shop?ttl=15s": "?ttl=", "shop?": `"?"`, "shop?hunter2=1": `"?"`, "shop?password=hunter2": "?password=", "shop;ttl=15s": ";ttl=",
	"shop;Pooling=true": `";"`, "shop,abortConnect=false": ",abortConnect=", `shop\u0026ttl=15s`: `\u0026ttl=`, "shop＆ttl=15s": "＆ttl=",

	`shop"`: `'"'`, `"shop"`: `'"'`, "'shop'": `"'"`, "app:'shop':": `"'"`, "`stage`": "\"`\"", "“shop”": `\u201c`, "shop’": `\u2019`, "«shop»": `\u00ab`,
	"shop;": `";"`, "shop,": `","`, `shop\`: `"\\"`, `shop\n`: `"\\"`, `shop\r\n`: `"\\"`,

	"shop\u200b": `\u200b`, "\ufeffshop": `\ufeff`, "sh\u00adop": `\u00ad`, "my\u00a0shop": `\u00a0`, "\u202ashop\u202c": `\u202a`, "shop\u2060": `\u2060`,
	"shop\u3164": `\u3164`, "shop\ufe0f": `\ufe0f`, "sh\u0085op": `\u0085`, "shop\xa0": `\xa0`, "shop\ufffd": `\ufffd`,
}

// The advice of the errors leads to a URL whose value is the text with the typo.
func TestParseURL_Typo_IsRefusedUnlessEncoded(t *testing.T) {
	for _, place := range []string{"/", "?prefix=", "?lock_prefix=", "?collection=", "?sentinel=", "?master_name=", "?dbName=", "?password=hunter2&prefix="} {
		for value, shown := range typos {
			if place == "/" && strings.Contains(value, "?") { // there it ends the path
				continue
			}
			t.Run(place+value, func(t *testing.T) {
				start := "redis://:hunter2@h" + place
				_, err := ParseURL(start + value)
				if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), shown) || strings.Contains(err.Error(), "hunter2") {
					t.Fatalf("got %v, want ErrInvalid with %s, and without the password", err, shown)
				}
				u := followAdvice(t, start, value)
				got := u.Path
				if names := u.Unread(); len(names) > 0 {
					got = u.Str(names[len(names)-1], "")
				}
				if got != value {
					t.Errorf("the advice leads to %q", got)
				}
			})
		}
	}
}

func followAdvice(t *testing.T, start, value string) *URL {
	t.Helper()
	for range 4 {
		u, err := ParseURL(start + value)
		if err == nil {
			return u
		}
		m := keepLocks.FindStringSubmatch(err.Error())
		if m == nil {
			t.Fatalf("no advice in: %v", err)
		}
		char, _ := strconv.Unquote(m[1])
		value = strings.ReplaceAll(value, char, m[2])
	}
	t.Fatalf("%q is still refused", value)
	return nil
}

func TestParseURL_OtherMistakes_AreNamed(t *testing.T) {
	for url, want := range map[string]string{
		"redis://h?prefix=%STAGE%":                    "%STAGE%",
		"etcd://h/%DEPLOY%beta":                       "%DEPLOY%",
		"redis://h?prefix=shop\r&ttl=5s":              `"\r"`,
		"redis://h?owner=me?prefix=shop":              "?prefix=",
		"redis://h?owner=me?raw_keys=true":            "?raw_keys=",
		"redis://h?password=hunter2?prefix=shop":      "?prefix=",
		"postgres://h/db?schema=public;prefix=shop":   ";prefix=",
		"kubernetes://?server=https://h?prefix=shop":  "?prefix=",
		"s3://b?endpoint_url=https://h/$TENANT":       "$TENANT",
		"s3://locks-$STAGE/a":                         "$STAGE",
		"kubernetes://shop\u200b":                     `\u200b`,
		`redis://h:6379"`:                             `'"'`,
		"redis://app:a${hunter2}":                     `"$"`,
		"zk://h/shop&ttl=15s":                         "&ttl=",
		"zk://h/shop&amp;ttl=15s":                     ";ttl=",
		"redis://h:tcp://10.0.0.1:6379":               "REDIS_SERVICE_PORT",
		"etcd://u:hunter2@a,b:tcp://10.0.0.1:2379":    "REDIS_SERVICE_PORT",
		"mysql://u@tcp(h:tcp://10.0.0.1:3306)/db":     "REDIS_SERVICE_PORT",
		"postgres://h/db?port=tcp://10.0.0.1:5432":    "REDIS_SERVICE_PORT",
		"s3://b?endpoint=http://h:tcp://10.0.0.1:900": "REDIS_SERVICE_PORT",
		"redis://a:6379,redis://b:6379":               "redlock://h1,h2,h3",
		"rediss://:hunter2@a/0,rediss://:hunter2@b/0": "redlock://user:password@h1,user:password@h2",
	} {
		if _, err := ParseURL(url); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want ErrInvalid with %s, and without the password", url, err, want)
		}
	}
}

func TestParseURL_UnusualButMeant_IsAccepted(t *testing.T) {
	for _, url := range []string{
		"redis://:a$(b)&ttl=1'@h/0?prefix=app:{x}$&amp;ttl=5s",
		"redis://h?prefix=US$5&sentinel_password=a$bc",
		`redis://h?password="a${b}?ttl=1;`,
		`redis://h?owner=a?b=c&client_name="$HOSTNAME";`,
		"redis://h?owner=docker:tcp://engine",
		"redis://h?owner=https://ci/job?user=1",
		"redis://h?prefix=bücher-магазин-متجر-दुकान:",
		"redis://h?prefix=%C3%A9COLE%20&lock_prefix=%FF%FE",
		"redis://h?prefix=env=prod,app=shop;eu",
		"\ufeff 'redis://h?prefix=shop&'\u00a0\r\n",
		`postgres://h/db?search_path="$user",public&ssl={"rejectUnauthorized":true}`,
		"mysql://h?sql_mode='ANSI,TRADITIONAL'",
		"mongodb://h/db?authSource=$external",
		"file:///home/o'brien/R&D",
		`file:///C:\locks\`,
	} {
		if _, err := ParseURL(url); err != nil {
			t.Errorf("%q: %v", url, err)
		}
	}
}

func TestParseURL_LoginForEachHost(t *testing.T) {
	u, err := ParseURL("redlock://:first@a,app:sec%2Cond%40@[::1]:6380,:@c/1")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for i, host := range u.Hosts {
		user, password := u.Login(i)
		got = append(got, host, user, password)
	}
	if want := `["a" "" "first" "[::1]:6380" "app" "sec,ond@" "c" "" ""]`; fmt.Sprintf("%q", got) != want {
		t.Errorf("got %q, want %s", got, want)
	}
	if want := "redlock://:xxxxx@a,app:xxxxx@[::1]:6380,:xxxxx@c/1"; u.String() != want {
		t.Errorf("prints as %s, want %s", u, want)
	}
	if hidden := hideSecrets(errors.New("first and sec,ond@"), u); hidden.Error() != "xxxxx and xxxxx" {
		t.Errorf("an error shows %q", hidden)
	}

	u, err = ParseURL("redlock://app:a,b:c@h1,h2")
	if user, password := u.Login(1); err != nil || user != "app" || password != "a,b:c" {
		t.Errorf("one login: the second host has %q and %q, error %v", user, password, err)
	}
}

func TestParseURL_AmbiguousLogins_AreRefused(t *testing.T) {
	for _, url := range []string{
		"redlock://:hunter2@a,:hunter2@b,c", "redlock://a,:hunter2@b,:hunter2@c", "redlock://:x,hunter2@a,:x@b",
		"redlock://:x@hunter2,y@a", "redlock://:hunter2@a,:hunter2@", "redis://:hunter2@a,:hunter2@b",
	} {
		if _, err := ParseURL(url); !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want ErrInvalid without the password", url, err)
		}
	}
}
