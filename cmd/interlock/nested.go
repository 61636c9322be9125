package main

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// An interlock that COMMAND starts inherits the store through parentURLEnv. Environments
// end up in logs and crash reports, so a URL with a password is encrypted there. The key
// is in a file that only this user can read, and only while COMMAND runs.
const (
	parentURLEnv = "INTERLOCK_PARENT_URL"
	parentKeyEnv = "INTERLOCK_PARENT_KEY_FILE"
	hiddenURLEnv = "INTERLOCK_URL_HIDDEN" // set if parentURLEnv stands for LOCK_URL
	keySize      = 32
)

// environment returns COMMAND's environment. Call cleanup when COMMAND has ended.
func (o *runOptions) environment(h *lock.Handle) (env []string, cleanup func()) {
	env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{"LOCK_NAME", "LOCK_TOKEN", "LOCK_SLOT", "LOCK_PERIOD", "LOCK_PREVIOUS", "LOCK_URL", parentURLEnv, parentKeyEnv, hiddenURLEnv}, name)
	})
	env = append(env, "LOCK_NAME="+h.Name(), "LOCK_SLOT="+strconv.Itoa(h.Slot()))
	if token, ok := h.Token(); ok {
		env = append(env, "LOCK_TOKEN="+strconv.FormatInt(int64(token), 10))
	}
	url, variable := os.Getenv("LOCK_URL"), "LOCK_URL"
	if driver.TrimURL(url) == "" {
		url = ""
	}
	switch {
	case o.exportURL:
		return append(env, "LOCK_URL="+driver.TrimURL(o.url)), func() {}
	case url == "" && os.Getenv(hiddenURLEnv) != "": // like LOCK_URL, it outlasts this run's --url
		for _, name := range []string{parentURLEnv, parentKeyEnv, hiddenURLEnv} {
			env = append(env, name+"="+os.Getenv(name))
		}
		return env, func() {}
	case url == "":
		url, variable = o.url, parentURLEnv
	case hasPassword(url):
		env = append(env, hiddenURLEnv+"=1")
	}
	if !hasPassword(url) {
		return append(env, variable+"="+url), func() {}
	}
	var key [keySize]byte
	_, _ = rand.Read(key[:]) // never fails
	path, cleanup, err := writeKey(key[:])
	if err != nil { // few jobs nest, so let the nested interlock report it
		path, cleanup = os.DevNull, func() {}
	}
	sealed := newCipher(key).Seal(nil, nil, []byte(url), nil) //nolint:gosec // the cipher chooses a random nonce
	return append(env, parentURLEnv+"="+hex.EncodeToString(sealed), parentKeyEnv+"="+path), cleanup
}

// parentURL returns the store that an enclosing run has passed on, or "".
func parentURL() (string, error) {
	url, path := os.Getenv(parentURLEnv), os.Getenv(parentKeyEnv)
	if path == "" {
		return url, nil
	}
	url, err := decrypt(url, path)
	if err != nil {
		return "", fmt.Errorf("cannot read the store of the enclosing run (%w): set LOCK_URL, or pass --export-url to that run", err)
	}
	return url, nil
}

func decrypt(text, keyFile string) (string, error) {
	errNoKey := errors.New("key file is no longer valid")
	info, err := os.Stat(keyFile) //nolint:gosec // the user names the file
	if err != nil {
		return "", err
	}
	if info.Size() != keySize { // a reused path may lead to a pipe
		return "", errNoKey
	}
	key, err := os.ReadFile(keyFile) //nolint:gosec // the same
	if err != nil {
		return "", err
	}
	sealed, err := hex.DecodeString(text)
	if err != nil || len(key) != keySize {
		return "", errNoKey
	}
	url, err := newCipher([keySize]byte(key)).Open(nil, nil, sealed, nil)
	return string(url), err
}

func newCipher(key [keySize]byte) cipher.AEAD {
	block, _ := aes.NewCipher(key[:])              // fails only for another key size
	aead, _ := cipher.NewGCMWithRandomNonce(block) // fails only for another cipher
	return aead
}

// writeKey stores key in a file that lasts until cleanup.
func writeKey(key []byte) (path string, cleanup func(), err error) {
	f, path, err := memoryFile() // needs no writable directory
	cleanup = func() { f.Close() }
	if err != nil {
		if f, err = os.CreateTemp("", "interlock-key-"); err != nil {
			return "", nil, err
		}
		path, cleanup = f.Name(), func() { _, _ = f.Close(), os.Remove(f.Name()) }
	}
	if _, err := f.Write(key); err != nil {
		cleanup()
		return "", nil, err
	}
	return path, cleanup, nil
}

// isNested reports whether the run for the lock name is part of another run's COMMAND. A
// script may use the variable LOCK_NAME for its own lock.
func isNested(name string) bool {
	outer := os.Getenv("LOCK_NAME")
	return outer != "" && (outer != name || os.Getenv("LOCK_SLOT") != "") || hasGuardAncestor()
}

func hasPassword(url string) bool {
	u, err := driver.ParseURL(url)
	if err != nil {
		return true // there may be one
	}
	_, has := u.Password()
	return has || secretParam.MatchString(url)
}
