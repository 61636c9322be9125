package urls

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// manualURL matches a whole URL of one of our stores, and its hosts.
var manualURL = regexp.MustCompile("\\b(?:redis|redlock|unix|etcd|zookeeper|postgres|mysql|mongodb|kubernetes|s3|file|memory)[a-z+]*://" +
	"(?:[^\\s`\"'@]*@)?([^\\s`\"'/?)|]*)[^\\s`\"')|]*")

func TestOpen_URLsOfTheManual_AreAccepted(t *testing.T) {
	root := os.DirFS(path.Join(path.Dir(catalog.PagePath("redis")), "../.."))
	seen := make(map[string]bool)
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md"} {
		pages, err := fs.Glob(root, pattern)
		expect.OK(t, err)
		for _, page := range pages {
			text, err := fs.ReadFile(root, page)
			expect.OK(t, err)
			for _, m := range manualURL.FindAllStringSubmatch(string(text), -1) {
				if url := strings.ReplaceAll(m[0], "${REDIS_PASSWORD}", "password"); !strings.HasSuffix(url, "://") && !seen[url] {
					seen[url] = true
					wantAccepted(t, url, m[1])
				}
			}
		}
	}
	t.Logf("%d URLs", len(seen))
	if len(seen) < 30 {
		t.Errorf("found only %d URLs", len(seen))
	}
}

// wantAccepted dials none of the URL's hosts.
func wantAccepted(t *testing.T, url, hosts string) {
	t.Helper()
	mistake := parse(t, catalog.WithQuery(strings.Replace(url, "ttl=", "max_hold=", 1), "owner=a"))
	if mistake != "" && !strings.Contains(mistake, "zookeeper/kerberos") { // which this test does not import
		t.Errorf("%s: %s", url, mistake)
	}
	if strings.HasPrefix(url, "postgres") { // it checks more after the parameters
		if _, err := lock.Open(expect.Context(t), strings.Replace(url, hosts, "127.0.0.1:1", 1)); !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("%s: got %v, want ErrUnavailable", url, err)
		}
	}
}
