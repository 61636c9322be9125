package testserver

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestSeaweedFS_Restart_KeepsPolicies_Extra(t *testing.T) {
	t.Parallel()
	s := NeedSeaweedFS(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	if err := s.AddUser(ctx, "app", "app-secret", "s3:PutObject"); err != nil {
		t.Fatal(err)
	}
	// The gateway reads this file before it sets up IAM, so a large one decides the race.
	buckets := make([]string, 100_000)
	for i := range buckets {
		buckets[i] = `"` + strconv.Itoa(i) + `": {}`
	}
	w, _ := s.admin.(*seaweedFS)
	if err := w.upload(ctx, "s3/circuit_breaker.json", `{"buckets": {`+strings.Join(buckets, ",")+`}}`); err != nil {
		t.Fatal(err)
	}
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.doAs(ctx, "app", "app-secret", http.MethodPut, "/shop/a", "content"); err != nil {
		t.Errorf("an allowed request: %v", err)
	}
	if _, err := s.doAs(ctx, "app", "app-secret", http.MethodGet, "/shop/a", ""); err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("a request that is not allowed: %v", err)
	}
}
