package s3

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock"
)

var sseTypes = []string{"AES256", "aws:kms", "aws:kms:dsse"}

// checkEncryption also gives SSEType its default, and the spelling that servers require.
func (o *Options) checkEncryption() error {
	if o.SSEType == "" && o.KMSKeyID == "" {
		return nil
	}
	i := slices.IndexFunc(sseTypes, func(name string) bool { return strings.EqualFold(name, cmp.Or(o.SSEType, "aws:kms")) })
	switch {
	case i < 0:
		return fmt.Errorf("%w: ssetype must be one of: %s", lock.ErrInvalid, strings.Join(sseTypes, ", "))
	case o.KMSKeyID != "" && sseTypes[i] == "AES256":
		return fmt.Errorf("%w: AES256 uses no KMS key: remove kmskeyid, or set ssetype=aws:kms", lock.ErrInvalid)
	case strings.ContainsFunc(o.KMSKeyID, func(r rune) bool { return r <= ' ' || r > '~' }):
		return fmt.Errorf("%w: kmskeyid must be a key's ID, alias or ARN, without spaces", lock.ErrInvalid)
	}
	o.SSEType = sseTypes[i]
	return nil
}

// encryptionAdvice ends the remedy for a denied action. The reply does not say whether a right is
// missing or a policy requires encryption.
func (b *bucket) encryptionAdvice(action string) string {
	switch {
	case action == "GetObject":
		return "; a KMS key also needs kms:Decrypt"
	case action != "PutObject":
		return ""
	case b.options.SSEType == "":
		return "; or, if a policy requires encryption, set ssetype=AES256, or ssetype=aws:kms and kmskeyid=ARN"
	}
	return "; or check that ssetype and kmskeyid are those that the policy requires, and that the key allows kms:GenerateDataKey"
}
