package environ

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"os"
)

const keySize = 32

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
