// Package config_test tests package config with the decoders that services use, and on every store.
package config_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	koanfjson "github.com/knadh/koanf/parsers/json"
	koanfyaml "github.com/knadh/koanf/parsers/yaml"
	"github.com/knadh/koanf/providers/env/v2"
	"github.com/knadh/koanf/providers/rawbytes"
	"github.com/knadh/koanf/v2"
	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"
	yaml4 "go.yaml.in/yaml/v4"
	k8syaml "sigs.k8s.io/yaml"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

type keys = map[string]any

type decoder struct {
	strict    bool // it refuses unknown keys
	marshal   func(any) ([]byte, error)
	unmarshal func([]byte, any) error
}

var decoders = map[string]decoder{
	"yaml": {true, yaml.Marshal, func(file []byte, c any) error {
		d := yaml.NewDecoder(strings.NewReader(string(file)))
		d.KnownFields(true)
		return d.Decode(c)
	}},
	"json": {true, json.Marshal, func(file []byte, c any) error {
		d := json.NewDecoder(strings.NewReader(string(file)))
		d.DisallowUnknownFields()
		return d.Decode(c)
	}},
	"yaml-4":      {true, func(c any) ([]byte, error) { return yaml4.Dump(c) }, func(file []byte, c any) error { return yaml4.Load(file, c, yaml4.WithKnownFields()) }},
	"kubernetes":  {true, k8syaml.Marshal, func(file []byte, c any) error { return k8syaml.UnmarshalStrict(file, c) }},
	"viper-yaml":  {false, yaml.Marshal, withViper("yaml", (*viper.Viper).Unmarshal)},
	"viper-json":  {false, json.Marshal, withViper("json", (*viper.Viper).Unmarshal)},
	"viper-toml":  {false, toml.Marshal, withViper("toml", (*viper.Viper).Unmarshal)},
	"viper-exact": {true, yaml.Marshal, withViper("yaml", (*viper.Viper).UnmarshalExact)},
	"koanf-yaml":  {false, yaml.Marshal, withKoanf(koanfyaml.Parser())},
	"koanf-json":  {false, json.Marshal, withKoanf(koanfjson.Parser())},
	"koanf-toml":  {false, toml.Marshal, withKoanf(tomlParser{})},
}

type tomlParser struct{ koanf.Parser }

func (tomlParser) Unmarshal(file []byte) (k keys, err error) {
	err = toml.Unmarshal(file, &k)
	return k, err
}

func withViper(format string, unmarshal func(*viper.Viper, any, ...viper.DecoderConfigOption) error) func([]byte, any) error {
	return func(file []byte, c any) error {
		v := viper.NewWithOptions(viper.EnvKeyReplacer(strings.NewReplacer(".", "__")))
		v.SetConfigType(format)
		v.AutomaticEnv()
		return errors.Join(v.ReadConfig(strings.NewReader(string(file))), unmarshal(v, c))
	}
}

func withKoanf(parser koanf.Parser) func([]byte, any) error {
	return func(file []byte, c any) error {
		k := koanf.New(".")
		variables := env.Provider("__", env.Opt{Prefix: "LOCKERS__", TransformFunc: func(name, value string) (string, any) {
			return strings.ToLower(name), value
		}})
		return errors.Join(k.Load(rawbytes.Provider(file), parser), k.Load(variables, nil), k.Unmarshal("", c))
	}
}

// decode writes a file with one entry, and reads it.
func (d decoder) decode(t *testing.T, name string, entry keys) (c config.Config, err error) {
	file, err := d.marshal(keys{"lockers": keys{name: entry}})
	expect.OK(t, err)
	err = d.unmarshal(file, &c)
	return c, err
}

func eachDecoder(t *testing.T, test func(*testing.T, decoder)) {
	for name, d := range decoders {
		t.Run(name, func(t *testing.T) { test(t, d) })
	}
}

func TestDecode_EveryKey_ReachesItsField(t *testing.T) {
	want := config.Entry{
		URL: "memory://a", SecondURL: "memory://b", Purpose: config.Efficiency, TTLs: config.List{"10s", "5m"}, CopyRecords: config.List{"Daily, weekly"},
		Shared: true, Slots: true, Records: true, Tickets: true, Leader: true, Extend: true, StartIfDown: true, Fencing: lock.FencingDurable,
	}
	eachDecoder(t, func(t *testing.T, d decoder) {
		c, err := d.decode(t, "a", keys{
			"url": "memory://a", "second_url": "memory://b", "purpose": "efficiency", "ttls": []string{"10s", "5m"}, "copy_records": "Daily, weekly",
			"shared": true, "slots": true, "records": true, "tickets": true, "leader": true, "extend": true, "start_if_down": true, "fencing": "durable",
		})
		if err != nil || c.Lockers["a"] != want {
			t.Errorf("got %+v, %v; want %+v", c, err, want)
		}
	})
}

func TestDecode_Value_OpensOrIsExplained(t *testing.T) {
	eachDecoder(t, func(t *testing.T, d decoder) {
		for _, c := range []struct {
			key     string
			value   any
			refusal string
		}{
			{"purpose", "CORRECTNESS", ""},
			{"fencing", "Volatile", ""},
			{"fencing", "durable", "durable is required"},
			{"fencing", "strong", `fencing level "strong"`},
			{"second_url", "", ""},
			{"ttls", "", ""},
			{"ttls", []string{}, ""},
			{"ttls", "10s, 5m,", ""},
			{"ttls", 30, `"30" is not a positive duration with a unit`},
			{"ttls", []any{"10s", 30}, `"30" is not a positive duration with a unit`},
			{"ttls", strings.Repeat("10s,", 100) + "1ms", "1ms is below"},
			{"ttls", strings.Fields(strings.Repeat("10s ", 65)), "64"},
			{"ttl", "10s", map[bool]string{true: "ttl"}[d.strict]},
		} {
			entry := keys{"url": "memory://", "purpose": "correctness", "fencing": "volatile"}
			entry[c.key] = c.value
			decoded, err := d.decode(t, "myStock", entry)
			var set *config.Set
			if err == nil {
				set, err = decoded.Open(expect.Context(t))
			}
			if err == nil {
				_, err = set.Fenced("myStock")
				expect.OK(t, set.Close())
			}
			if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("%s: %v: got %v, want %q", c.key, c.value, err, c.refusal)
			}
		}
	})
}

func TestDecode_EnvironmentVariables_OverrideTheFile(t *testing.T) {
	t.Setenv("LOCKERS__A__SECOND_URL", "memory://b")
	t.Setenv("LOCKERS__A__TTLS", "10s, 5m")
	t.Setenv("LOCKERS__A__LEADER", "true")
	want := config.Entry{SecondURL: "memory://b", TTLs: config.List{"10s, 5m"}, Leader: true}
	for _, name := range []string{"viper-yaml", "koanf-yaml"} {
		c, err := decoders[name].decode(t, "a", keys{"second_url": "", "ttls": []string{"1s", "2s", "3s"}, "leader": false})
		if err != nil || c.Lockers["a"] != want {
			t.Errorf("%s: got %+v, %v; want %+v", name, c, err, want)
		}
	}
}

func TestMarshal_Entry_IsReadBackWithoutSecrets(t *testing.T) {
	entry := config.Entry{URL: "memory://a", SecondURL: "memory://b", Fencing: lock.FencingDurable, TTLs: config.List{"10s", "5m"}}
	want := entry
	want.URL, want.SecondURL = "xxxxx", "xxxxx"
	for _, name := range []string{"yaml", "yaml-4", "json", "kubernetes"} {
		file, err := decoders[name].marshal(entry)
		expect.OK(t, err)
		var got config.Entry
		expect.OK(t, decoders[name].unmarshal(file, &got))
		if got != want || strings.Contains(string(file), "copy_records") || len(file) > 120 {
			t.Errorf("%s: got %+v from %s", name, got, file)
		}
	}
}
