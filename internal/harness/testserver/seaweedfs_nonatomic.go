package testserver

import "testing"

// NeedNonAtomicSeaweedFS is [NeedSeaweedFS] for version 4.09, which checks the condition of a write
// first and stores the object later. Use only its administrator.
func NeedNonAtomicSeaweedFS(t testing.TB) *S3 {
	t.Helper()
	return needS3(t, "SeaweedFS 4.09", "INTERLOCK_WEED_NONATOMIC", startSeaweedFS)
}
