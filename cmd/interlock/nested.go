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

// hiddenSecond begins a LOCK_SECOND_URL that is encrypted likewise. The ciphertext, a slash and the
// key's file follow. Were the variable removed, a program that reads it would use one store
// without an error. Versions that know no second store pass it on unchanged.
const hiddenSecond = "hidden-without-export-url://"

// environment returns COMMAND's environment. Call cleanup when COMMAND has ended.
func (o *runOptions) environment(h *lock.Handle) (env []string, cleanup func()) {
	env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{"LOCK_NAME", "LOCK_TOKEN", "LOCK_SLOT", "LOCK_PERIOD", "LOCK_PREVIOUS", "LOCK_URL", secondURLEnv, parentURLEnv, parentKeyEnv, hiddenURLEnv}, name)
	})
	env = append(env, "LOCK_NAME="+h.Name(), "LOCK_SLOT="+strconv.Itoa(h.Slot()))
	if token, ok := h.Token(); ok {
		env = append(env, "LOCK_TOKEN="+strconv.FormatInt(int64(token), 10))
	}
	first, removeKey := o.firstVariables()
	second, removeSecondKey := o.secondVariables()
	return slices.Concat(env, first, second), func() {
		removeKey()
		removeSecondKey()
	}
}

// firstVariables passes the store on, in the form that earlier versions read.
func (o *runOptions) firstVariables() (env []string, cleanup func()) {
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
	text, path, cleanup := encrypt(url)
	return append(env, parentURLEnv+"="+text, parentKeyEnv+"="+path), cleanup
}

// secondVariables passes the second store on.
func (o *runOptions) secondVariables() (env []string, cleanup func()) {
	url, cleanup := o.second, func() {}
	if outer := givenSecond(""); outer != "" && !o.exportURL && o.overridesVariable() {
		url = outer // LOCK_URL outlasts this run's flags, so its partner must too
	}
	if url == "" {
		if _, set := os.LookupEnv(secondURLEnv); !set {
			return nil, cleanup
		}
	} else if !o.exportURL && !strings.HasPrefix(url, hiddenSecond) && hasPassword(url) {
		var text, path string
		text, path, cleanup = encrypt(url)
		url = hiddenSecond + text + "/" + path
	}
	return []string{secondURLEnv + "=" + url}, cleanup
}

// overridesVariable reports whether --url differs from a LOCK_URL, which may be hidden.
func (o *runOptions) overridesVariable() bool {
	url := driver.TrimURL(os.Getenv("LOCK_URL"))
	if url == "" {
		if os.Getenv(hiddenURLEnv) == "" {
			return false
		}
		url, _ = parentURL() // a nested interlock reports the error
	}
	return driver.TrimURL(url) != driver.TrimURL(o.url)
}

// revealSecond decrypts url if an enclosing run has hidden it.
func revealSecond(url string) (string, error) {
	hidden, ok := strings.CutPrefix(url, hiddenSecond)
	if !ok {
		return url, nil
	}
	text, path, _ := strings.Cut(hidden, "/")
	url, err := decrypt(text, path)
	if err != nil {
		return "", fmt.Errorf("cannot read the second store of the enclosing run (%w): set LOCK_SECOND_URL, or pass --export-url to that run", err)
	}
	return url, nil
}

// encrypt returns the ciphertext of url, and the file that has its key until cleanup.
func encrypt(url string) (text, path string, cleanup func()) {
	var key [keySize]byte
	_, _ = rand.Read(key[:]) // never fails
	path, cleanup, err := writeKey(key[:])
	if err != nil { // few jobs nest, so let the nested interlock report it
		path, cleanup = os.DevNull, func() {}
	}
	sealed := newCipher(key).Seal(nil, nil, []byte(url), nil) //nolint:gosec // the cipher chooses a random nonce
	return hex.EncodeToString(sealed), path, cleanup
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
