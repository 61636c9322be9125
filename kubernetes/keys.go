package kubernetes

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/interlock-go/lock/internal/base/escape"
)

// Labels and annotations of a Lease: see docs/internals/format.md.
const (
	domain           = "interlock-go.github.io/"
	labelPrefix      = domain + "prefix"     // a hash, for List
	labelKeepUntil   = domain + "keep-until" // Unix seconds, for Sweep
	annotationKey    = domain + "key"
	annotationRecord = domain + "record"
)

var notInName = regexp.MustCompile(`[^a-z0-9]+`)

// leaseName makes a key a valid name. The readable part is for people; the hash tells keys apart.
func leaseName(key string) string {
	readable, _ := escape.DecodePercent(key)
	readable = notInName.ReplaceAllString(strings.ToLower(readable), "-")
	readable = strings.Trim(readable[:min(len(readable), 60)], "-")
	return strings.TrimPrefix(readable+"-"+hash(key), "-")
}

func prefixLabel(key string) string {
	prefix, _, _ := strings.Cut(key, "/")
	return hash(prefix)
}

func hash(s string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(s))) }

func isNamespace(name string) bool { return len(validation.IsDNS1123Label(name)) == 0 }
