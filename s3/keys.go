package s3

import (
	"cmp"
	"fmt"
	"io/fs"
	"strings"
	"unicode"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/lease"
)

const (
	// maxKeyLen leaves room for suffixes within 255 bytes, since some servers keep objects as files.
	maxKeyLen    = 200
	maxFolderLen = 512

	// slash stands for the slashes of a key, which has no such mark. Those servers could not
	// store both "a" and "a/b", or "a//b".
	slash     = "!"
	extension = ".json"
	// metaKeepUntil is the metadata with the Unix time after which a sweep deletes the object.
	metaKeepUntil = "keep-until"
)

func (o *Options) check() error {
	switch o.Folder = strings.Trim(o.Folder, "/"); {
	case o.Bucket == "":
		return fmt.Errorf("%w: no bucket is named", lock.ErrInvalid)
	case strings.HasSuffix(o.Bucket, ".mrap"):
		return fmt.Errorf("%w: a Multi-Region Access Point leads to several buckets, which do not exclude each other: name one bucket", lock.ErrInvalid)
	case strings.Contains(o.Bucket, "/") && !strings.HasPrefix(o.Bucket, "arn:"):
		return fmt.Errorf("%w: the bucket's name has a slash: give only the name, and the rest as Folder", lock.ErrInvalid)
	case len(o.Folder) > maxFolderLen:
		return fmt.Errorf("%w: folder of %d bytes is above the maximum of %d", lock.ErrInvalid, len(o.Folder), maxFolderLen)
	case o.Folder == "." || o.Folder != "" && !fs.ValidPath(o.Folder) || strings.ContainsFunc(o.Folder, unicode.IsControl):
		return fmt.Errorf(`%w: the folder must be printable UTF-8, without "//" and without "." or ".." between slashes`, lock.ErrInvalid)
	}
	return cmp.Or(lease.CheckPrefix(o.Prefix), o.checkEncryption())
}

// objectPrefix returns what the objects of all keys with this beginning begin with.
func (b *bucket) objectPrefix(key string) string {
	return b.folder + strings.ReplaceAll(key, "/", slash)
}

func (b *bucket) objectName(key string) string { return b.objectPrefix(key) + extension }

func (b *bucket) keyOf(object string) string {
	return strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(object, b.folder), extension), slash, "/")
}
