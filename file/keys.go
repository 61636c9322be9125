package file

import (
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"path/filepath"
	"strings"

	"github.com/interlock-go/lock/internal/storekit/slot"
)

func (s *store) path(name string) string {
	sum := sha256.Sum256([]byte(name))
	if s.prefix != "" { // another hash function, so that no name without a prefix has the same file
		prefix := sha256.Sum256([]byte(s.prefix))
		sum = sha512.Sum512_256(append(prefix[:], name...))
	}
	return filepath.Join(s.dir, hex.EncodeToString(sum[:])+".lock")
}

// successPath returns the file of a job's record. No release lists or sweeps such a file.
func (s *store) successPath(name string) string {
	return strings.TrimSuffix(s.path(name), ".lock") + ".success"
}

// anyHash is the pattern of a file's name without its ending.
var anyHash = strings.Repeat("[0-9a-f]", 2*sha256.Size)

const folderEnd = ".readers"

func (s *store) folder(name string) string {
	return strings.TrimSuffix(s.path(name), ".lock") + folderEnd
}

// readerFile is the pattern of a reader's file, which is named after its claim's ID. Only
// files that match it are removed as left by dead readers: a symbolic link in place of
// the folder may lead anywhere.
var readerFile = strings.Repeat("[0-9A-Z]", 26) + ".lock"

// isListed reports whether the file at path, whose record has that name, is a user's lock under
// the store's prefix.
func (s *store) isListed(path, name string) bool {
	return !slot.IsInternal(name) && (path == s.path(name) || filepath.Dir(path) == s.folder(name))
}
