// Package decoding_test keeps the minimum version of viper's decoder in go.mod. Nothing imports
// this folder, so a user without viper does not download the decoder.
package decoding_test

import (
	"errors"
	"testing"

	"github.com/go-viper/mapstructure/v2"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var _ mapstructure.Unmarshaler = new(lock.Fencing)

func TestMapstructure_WithAndWithoutHook_SetsFencing(t *testing.T) {
	for _, hook := range []mapstructure.DecodeHookFunc{nil, mapstructure.TextUnmarshallerHookFunc()} {
		for value, want := range map[any]error{"Durable": nil, lock.FencingDurable: nil, 2: nil, 2.0: nil, "strong": lock.ErrInvalid, 258: lock.ErrInvalid} {
			var e config.Entry
			decoder, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{Result: &e, DecodeHook: hook})
			expect.OK(t, err)
			err = decoder.Decode(map[string]any{"fencing": value})
			if !errors.Is(err, want) || err == nil && e.Fencing != lock.FencingDurable {
				t.Errorf("%#v: got %v, %v; want the error %v", value, e.Fencing, err, want)
			}
		}
	}
}
