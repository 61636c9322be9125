package lock

import (
	"errors"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

// storedTicket must be readable by every later version. docs/internals/format.md has its layout.
const storedTicket = "ilk1_AAAAAQAAAAIAAAAAAAADkDAxS0RBWDNROUdaMVY4TTJUNVI3VDFDS0VUcmVkaXMAZGVwbG95vwtJ1Q"

func sampleTicket() *ticket {
	return &ticket{namespace: 1, address: 2, token: 912, id: "01KDAX3Q9GZ1V8M2T5R7T1CKET", backend: "redis", name: "deploy"}
}

func TestTicket_Format1(t *testing.T) {
	if text := sampleTicket().encode(); text != storedTicket {
		t.Errorf("encode gives %s", text)
	}
	if got, err := parseTicket(storedTicket); err != nil || *got != *sampleTicket() {
		t.Errorf("parse gives %+v, %v", got, err)
	}
}

func TestTicketName_AnyText_OnlyATicketHasOne(t *testing.T) {
	for text, want := range map[string]string{storedTicket + "\n": "deploy", storedTicket[:60]: "", "ilk1_deploy": "", "": ""} {
		if name, ok := option(nil).TicketName(text); name != want || ok != (want != "") {
			t.Errorf("%q gives %q, %v", text, name, ok)
		}
	}
}

func TestTicket_AnyNameIsOneShellWord(t *testing.T) {
	word, random := regexp.MustCompile(`^[a-z][\w-]*$`), rand.NewChaCha8([32]byte{39})
	for _, size := range []int{1, 2, 3, 100, MaxNameLen} {
		name := make([]byte, size)
		_, _ = random.Read(name)
		want := sampleTicket()
		want.name, want.id = "\x00"+string(name[1:]), newClaimID(true)
		text := want.encode()
		for _, typed := range []string{text, text + "\r\n", "\ufeff" + text, ` "` + text + `" `} {
			if got, err := parseTicket(trimTicket(typed)); err != nil || *got != *want || !word.MatchString(text) {
				t.Errorf("%q gives %+v, %v", typed, got, err)
			}
		}
	}
}

func TestTicket_DamageIsRefused(t *testing.T) {
	for i := range len(storedTicket) {
		other := "A"
		if storedTicket[i] == 'A' {
			other = "B"
		}
		for _, text := range []string{storedTicket[:i], storedTicket[:i] + storedTicket[i+1:], storedTicket[:i] + other + storedTicket[i+1:]} {
			if got, err := parseTicket(text); !errors.Is(err, ErrInvalid) {
				t.Errorf("%q gives %+v, %v", text, got, err)
			}
		}
	}
	ordinary := sampleTicket()
	ordinary.id = newClaimID(false)
	for text, want := range map[string]string{
		"":                                  "empty",
		"redis://:hunter2@host":             "not a ticket",
		"ilk1_" + strings.Repeat("A", 4000): "not a ticket",
		"ilk2" + storedTicket[4:]:           "has format 2",
		ordinary.encode():                   "damaged",
	} {
		if _, err := parseTicket(text); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.30q: %v, want %q", text, err, want)
		}
	}
}
