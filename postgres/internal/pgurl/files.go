package pgurl

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgpassfile"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// path returns the file that the URL or the environment names for a keyword, or "" if pgx
// chooses it.
func (s *Settings) path(keyword string) string {
	path := s.keywords[keyword]
	if path == "" && s.keywords["service"] == "" && os.Getenv("PGSERVICE") == "" { // a service overrides the environment
		path = os.Getenv("PG" + strings.ToUpper(keyword))
	}
	if keyword == "sslrootcert" && path == "system" {
		return ""
	}
	return path
}

// checkFiles looks for a problem in the files that pgx reads itself. It is fatal if pgx must
// not try, as with a huge file. Otherwise it only explains a failure: pgx may not need the file.
func (s *Settings) checkFiles() (fatal bool, problem error) {
	for _, keyword := range []string{"sslcert", "sslkey", "servicefile"} {
		path := s.path(keyword)
		if path == "" {
			continue
		}
		text, err := urltls.ReadFile(path)
		if err != nil {
			problem = fmt.Errorf("%s: %w", keyword, err)
			if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
				return true, problem
			}
		} else if info, err := os.Stat(path); err == nil && info.Size() > int64(len(text)) {
			problem = fmt.Errorf("%s: file has a byte order mark: save it as UTF-8 without BOM", keyword)
		} else if keyword == "sslkey" && urltls.IsEncryptedPKCS8(text) {
			problem = fmt.Errorf("sslkey: sslpassword does not support PKCS #8, and %w", urltls.ErrEncryptedKey)
		}
	}
	return false, problem
}

// PassfileError returns why the passfile gave config no password, or nil. As in libpq that is
// not fatal, since the server may need none; it explains a failed login.
func (s *Settings) PassfileError(config *pgconn.Config) error {
	if config.Password != "" {
		return nil
	}
	if _, err := s.lookUpPassword(config); err != nil {
		return fmt.Errorf("passfile: %w", err)
	}
	return nil
}

func (s *Settings) lookUpPassword(config *pgconn.Config) (string, error) {
	path := s.path("passfile")
	if path == "" {
		return "", nil
	}
	text, err := urltls.ReadFile(path)
	if err != nil {
		return "", err
	}
	file, err := pgpassfile.ParsePassfile(bytes.NewReader(text))
	if err != nil {
		return "", err
	}
	find := func(host string) string {
		return file.FindPassword(host, strconv.Itoa(int(config.Port)), config.Database, config.User)
	}
	password := find(config.Host)
	if network, _ := pgconn.NetworkAddress(config.Host, 0); network == "unix" {
		password = cmp.Or(find("localhost"), password)
	}
	if password == "" {
		return "", errors.New("no entry matches the host, port, database and user")
	}
	return password, nil
}
