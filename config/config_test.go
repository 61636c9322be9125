package config

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/memory"
)

// scheme is a store whose Locker promises the fencing level of the URL's user, and fails to
// open or to close as its path says.
type scheme struct {
	name           string
	opened, closed atomic.Int64
	down           atomic.Bool
}

var (
	errClosing, errDialling = errors.New("closing failed"), errors.New("dialling failed")
	schemes                 atomic.Int64
)

func newScheme() *scheme {
	s := &scheme{name: fmt.Sprintf("test-%d", schemes.Add(1))}
	driver.Register(func(_ context.Context, u *driver.URL) (driver.Store, error) {
		u.Secret("password")
		if err := u.Check(); err != nil {
			return nil, err
		}
		if u.Path == "refused" {
			return nil, errDialling
		}
		if s.down.Load() {
			return nil, lock.ErrUnavailable
		}
		st := &store{Store: memstore.New(), scheme: s, leaky: u.Path == "leaky", basic: u.Path == "basic", fencing: driver.FencingConsensus}
		if u.User != "" {
			if err := st.fencing.UnmarshalText([]byte(u.User)); err != nil {
				return nil, err
			}
		}
		s.opened.Add(1)
		return st, nil
	}, s.name)
	return s
}

type store struct {
	*memstore.Store
	scheme  *scheme
	leaky   bool
	basic   bool // only exclusive locks, with three TTLs of whole seconds up to a minute
	fencing driver.Fencing
}

func (s *store) Traits() driver.Traits {
	t := s.Store.Traits()
	t.Backend, t.Fencing = "fake", s.fencing
	if s.basic {
		t.Shared, t.Slots, t.TTLStep = false, false, time.Second
		t.Records, t.Detach, t.Extend, t.MaxTTL = false, false, false, time.Minute
	}
	return t
}

func (s *store) DistinctTTLs() int {
	if s.basic {
		return 3
	}
	return 0
}

func (s *store) Close() error {
	s.scheme.closed.Add(1)
	if s.leaky {
		return errClosing
	}
	return s.Store.Close()
}

func (s *scheme) url(rest string) Secret { return Secret(s.name + "://" + rest) }

func TestConfigOpen(t *testing.T) {
	s := newScheme()
	set, err := Config{Lockers: map[string]Entry{
		"reports":   {URL: s.url("h"), Purpose: Efficiency},
		"mails":     {URL: s.url("h"), Purpose: Efficiency},
		"inventory": {URL: s.url("h"), Purpose: Correctness},
		"orders":    {URL: s.url("durable@h2"), Purpose: Correctness, Fencing: lock.FencingDurable},
	}}.Open(t.Context(), lock.Owner("me"))
	if err != nil {
		t.Fatal(err)
	}
	if s.opened.Load() != 2 {
		t.Errorf("%d connections for 2 URLs", s.opened.Load())
	}
	reports, err := set.Locker("reports")
	if err != nil {
		t.Fatal(err)
	}
	if mails, err := set.Locker("mails"); err != nil || mails != reports {
		t.Errorf("equal URLs: %v, %v, want the same Locker", mails, err)
	}
	if err := lock.Do(expect.Context(t), reports, "a", func(context.Context, *lock.Handle) error { return nil }); err != nil {
		t.Error(err)
	}
	for _, name := range []string{"inventory", "orders"} {
		fenced, err := set.Fenced(name)
		if err != nil {
			t.Fatal(err)
		}
		err = fenced.Do(expect.Context(t), "a", func(_ context.Context, h *lock.FencedHandle) error {
			if h.Token() == 0 {
				t.Errorf("%s: no token", name)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}

	for _, c := range []struct{ name, want string }{
		{"inventory", "Set.Fenced"},
		{"invntory", `have "inventory", "mails", "orders", "reports"`},
		{"", "have"},
	} {
		if l, err := set.Locker(c.name); l != nil || !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Locker(%q): %v, %v; want lock.ErrInvalid with %s", c.name, l, err, c.want)
		}
	}
	if f, err := set.Fenced("reports"); f != nil || !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "Set.Locker") {
		t.Errorf("Fenced of an efficiency entry: %v, %v", f, err)
	}

	if err := set.Close(); err != nil {
		t.Error(err)
	}
	if s.closed.Load() != 2 {
		t.Errorf("%d backends closed, want 2", s.closed.Load())
	}
	if err := set.Close(); !errors.Is(err, lock.ErrClosed) {
		t.Errorf("second Close: %v", err)
	}
	if l, err := set.Locker("reports"); l != nil || !errors.Is(err, lock.ErrClosed) {
		t.Errorf("Locker after Close: %v, %v", l, err)
	}
	if _, err := reports.TryAcquire(t.Context(), "a"); !errors.Is(err, lock.ErrClosed) {
		t.Errorf("TryAcquire after Close: %v", err)
	}
}

// Mistakes are found in all entries, before anything is dialled.
func TestConfigRefusesBeforeDialling(t *testing.T) {
	s := newScheme()
	good := Entry{URL: s.url("h"), Purpose: Efficiency}
	for _, c := range []struct {
		bad  Entry
		want string
	}{
		{Entry{URL: s.url("h")}, "purpose"},
		{Entry{URL: s.url("h"), Purpose: "speed"}, `purpose "speed"`},
		{Entry{URL: s.url("h2"), Purpose: Correctness, StartIfDown: true}, "start_if_down requires purpose efficiency"},
		{Entry{URL: s.url("h"), Purpose: Efficiency, TTLs: List{"10s", "30"}}, `ttls: "30" is not a positive duration with a unit`},
		{Entry{URL: s.url("h"), Purpose: Efficiency, TTLs: List{"10s, -1s"}}, `ttls: "-1s"`},
		{Entry{URL: s.url("h"), Purpose: Efficiency, SecondURL: "redsi://h"}, "unknown scheme"},
		{Entry{URL: s.url("h"), Purpose: Efficiency, SecondURL: s.url("h2"), Tickets: true}, "tickets: not supported"},
		{Entry{URL: s.url("h"), Purpose: Efficiency, SecondURL: s.url("h2"), CopyRecords: List{strings.Repeat("n", 513)}}, "copy_records"},
		{Entry{URL: s.url("h?ttl=5"), Purpose: Efficiency}, `"ttl"`},
		{Entry{URL: s.url("h"), Purpose: Efficiency, Fencing: lock.FencingVolatile}, "requires purpose correctness"},
		{Entry{URL: s.url("h"), Purpose: Correctness, Fencing: 9}, "Fencing(9)"},
		{Entry{Purpose: Efficiency}, "URL: empty"},
		{Entry{URL: "xxxxx", Purpose: Efficiency}, "scheme://"},
		{Entry{URL: "redsi://h", Purpose: Efficiency}, "unknown scheme"},
		{Entry{URL: s.url("h:0"), Purpose: Efficiency}, "port"},
	} {
		set, err := Config{Lockers: map[string]Entry{"a": good, "b": c.bad, "z": {URL: "nope"}}}.Open(t.Context())
		if set != nil || !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), `locker "b": `) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%#v: %v; want lock.ErrInvalid with %s", c.bad, err, c.want)
		} else if !strings.Contains(err.Error(), `locker "z"`) || strings.Contains(err.Error(), `locker "a"`) {
			t.Errorf("want what is wrong with z too, and nothing of a: %v", err)
		}
	}
	one := Config{Lockers: map[string]Entry{"a": good}}
	for what, open := range map[string]func() (*Set, error){
		"no lockers":  func() (*Set, error) { return Config{}.Open(t.Context()) },
		"nil context": func() (*Set, error) { return one.Open(nil) }, //nolint:staticcheck // the point
		"nil option":  func() (*Set, error) { return one.Open(t.Context(), nil) },
		"bad option":  func() (*Set, error) { return one.Open(t.Context(), lock.TTL(0)) },
	} {
		if set, err := open(); set != nil || !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: %v, %v", what, set, err)
		}
	}
	if s.opened.Load() != 0 {
		t.Errorf("%d connections were opened", s.opened.Load())
	}
}

// Whatever fails, what was opened before is closed.
func TestConfigOpenFails(t *testing.T) {
	for _, c := range []struct {
		bad  Entry
		want error
		text string
	}{
		{Entry{URL: "h/refused", Purpose: Efficiency}, errDialling, `locker "b"`},
		{Entry{URL: "h/refused", Purpose: Efficiency}, lock.ErrRefused, `locker "b"`},
		{Entry{URL: "h?tll=5s", Purpose: Efficiency}, lock.ErrInvalid, `did you mean "ttl"?`},
		{Entry{URL: "h?ttl=9000h", Purpose: Efficiency}, lock.ErrInvalid, `locker "b"`},
		{Entry{URL: "durable@h", Purpose: Correctness}, lock.ErrNoToken, "suitable stores: etcd://, zookeeper://"},
		{Entry{URL: "volatile@h", Purpose: Correctness, Fencing: lock.FencingDurable}, lock.ErrNoToken, `"fencing: volatile" in the entry`},
		{Entry{URL: "none@h/leaky", Purpose: Correctness, Fencing: lock.FencingVolatile}, errClosing, "fake has fencing level none"},
	} {
		s := newScheme()
		c.bad.URL = s.url(string(c.bad.URL))
		set, err := Config{Lockers: map[string]Entry{
			"a": {URL: s.url("first"), Purpose: Efficiency},
			"b": c.bad,
			"c": {URL: s.url("last"), Purpose: Efficiency},
		}}.Open(t.Context())
		if set != nil || !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v; want %v with %s", string(c.bad.URL), err, c.want, c.text)
		}
		if s.opened.Load() == 0 || s.opened.Load() != s.closed.Load() {
			t.Errorf("%s: %d opened, %d closed", string(c.bad.URL), s.opened.Load(), s.closed.Load())
		}
	}
}

func TestSetCloseJoinsErrors(t *testing.T) {
	s := newScheme()
	set, err := Config{Lockers: map[string]Entry{
		"a": {URL: s.url("1/leaky"), Purpose: Efficiency},
		"b": {URL: s.url("2/leaky"), Purpose: Efficiency},
		"c": {URL: s.url("2/leaky"), Purpose: Efficiency},
		"d": {URL: s.url("3"), Purpose: Efficiency},
	}}.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	d, err := set.Locker("d")
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	err = set.Close()
	if !errors.Is(err, errClosing) || errors.Is(err, lock.ErrClosed) || !strings.Contains(err.Error(), `locker "a": `) || !strings.Contains(err.Error(), `locker "b", "c": `) {
		t.Errorf("got %v", err)
	}
	if s.closed.Load() != 3 {
		t.Errorf("%d closed, want 3", s.closed.Load())
	}
}

func TestSetMadeByHand(t *testing.T) {
	for what, set := range map[string]*Set{"nil": nil, "zero": {}} {
		if l, err := set.Locker("a"); l != nil || !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: Locker: %v, %v", what, l, err)
		}
		if f, err := set.Fenced("a"); f != nil || !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: Fenced: %v, %v", what, f, err)
		}
	}
	if err := (*Set)(nil).Close(); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("Close of a nil Set: %v", err)
	}
}

func TestConfigText(t *testing.T) {
	want := Entry{URL: "redis://u:S3CR3T@h", Purpose: Correctness, Fencing: lock.FencingDurable}
	const js = `{"lockers":{"a":{"url":"redis://u:S3CR3T@h","purpose":"correctness","fencing":"durable"},"b":{"url":"memory://","purpose":"efficiency"}}}`
	var c Config
	if err := json.Unmarshal([]byte(js), &c); err != nil || len(c.Lockers) != 2 || c.Lockers["a"] != want || c.Lockers["b"].Purpose != Efficiency {
		t.Errorf("%#v, %v", c, err)
	}
	c = Config{Lockers: map[string]Entry{"a": want}}
	if got, err := json.Marshal(c); err != nil || string(got) != `{"lockers":{"a":{"url":"xxxxx","purpose":"correctness","fencing":"durable"}}}` {
		t.Errorf("%s, %v", got, err)
	}
	// YAML packages use the same text methods; the names must agree too.
	for _, typ := range []reflect.Type{reflect.TypeFor[Config](), reflect.TypeFor[Entry]()} {
		for field := range typ.Fields() {
			if tag := field.Tag; tag.Get("yaml") == "" || tag.Get("yaml") != strings.Replace(tag.Get("json"), "omitzero", "omitempty", 1) {
				t.Errorf("%v.%s: tags %s", typ, field.Name, tag)
			}
		}
	}
}

func TestSecretIsNotPrinted(t *testing.T) {
	secret := Secret("redis://u:S3CR3T@h")
	s := newScheme()
	set, err := Config{Lockers: map[string]Entry{
		"a": {URL: s.url("durable:S3CR3T@h"), Purpose: Efficiency},
		"b": {URL: s.url("durable:S3CR3T@h"), Purpose: Correctness, Fencing: lock.FencingDurable},
	}}.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer set.Close()
	u, err := driver.ParseURL(string(secret))
	if err != nil {
		t.Fatal(err)
	}
	lc := Entry{URL: secret, SecondURL: secret, Purpose: Efficiency}
	values := []any{
		secret, &secret, []Secret{secret}, map[string]Secret{"a": secret}, lc, &lc, struct{ C *Entry }{&lc}, struct{ C *Config }{&Config{Lockers: map[string]Entry{"a": lc}}}, Config{Lockers: map[string]Entry{"a": lc}},
		u, *u, []driver.URL{*u}, struct{ U driver.URL }{*u}, struct{ u driver.URL }{*u}, struct{ u *driver.URL }{u}, set, struct{ S *Set }{set},
	}
	var out bytes.Buffer
	text, js := slog.New(slog.NewTextHandler(&out, nil)), slog.New(slog.NewJSONHandler(&out, nil))
	for _, v := range values {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d", "%t", "%10.3f", "%U"} {
			fmt.Fprintf(&out, verb+"\n", v)
		}
		fmt.Fprintln(&out, v)
		text.Info("text", "v", v)
		js.Info("json", "v", v)
		b, err := json.Marshal(v)
		fmt.Fprintf(&out, "%s %v\n", b, err)
		b, err = xml.Marshal(v)
		fmt.Fprintf(&out, "%s %v\n", b, err)
	}
	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, "S3CR3T") || strings.Contains(line, fmt.Sprintf("%x", "S3CR3T")) {
			t.Errorf("shown: %s", line)
		}
	}
	for verb, want := range map[string]string{"%v": "xxxxx", "%s": "xxxxx", "%q": `"xxxxx"`, "%#v": `driver.Secret("xxxxx")`, "%x": "xxxxx"} {
		if got := fmt.Sprintf(verb, secret); got != want {
			t.Errorf("%s: got %s, want %s", verb, got, want)
		}
	}
	if got := fmt.Sprintf("%v|%#v", Secret(""), Secret("")); got != `|driver.Secret("")` {
		t.Errorf("an empty one: %s", got)
	}
	var read Secret
	if err := json.Unmarshal([]byte(`"S3CR3T"`), &read); err != nil || read != "S3CR3T" {
		t.Errorf("unmarshalled: %q, %v", string(read), err)
	}
}
