package urls

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// generatedPassword has 28 printable characters, but none of those in without.
func generatedPassword(random *rand.Rand, without string) string {
	var password []byte
	for len(password) < 28 {
		if c := byte('!' + random.IntN('~'-'!'+1)); strings.IndexByte(without, c) < 0 {
			password = append(password, c)
		}
	}
	return string(password)
}

// clientParsers return the password with which a client would log in at db:1, or false.
var clientParsers = map[string]func(url string) (string, bool){
	"postgres://app:PASSWORD@db:1/shop?sslmode=disable":          parseWithPgx,
	"postgres://app@db:1/shop?sslmode=disable&password=PASSWORD": parseWithPgx,
	"redis://app:PASSWORD@db:1/0": func(url string) (string, bool) {
		o, err := redis.ParseURL(url)
		if err != nil {
			return "", false
		}
		return o.Password, o.Addr == "db:1"
	},
	"mysql://app:PASSWORD@tcp(db:1)/shop?parseTime=true": func(url string) (string, bool) {
		c, err := mysql.ParseDSN(strings.TrimPrefix(url, "mysql://"))
		if err != nil {
			return "", false
		}
		return c.Passwd, c.Addr == "db:1"
	},
}

func parseWithPgx(url string) (string, bool) {
	c, err := pgconn.ParseConfig(url)
	if err != nil {
		return "", false
	}
	return c.Password, c.Host == "db" && c.Port == 1 && len(c.RuntimeParams) == 0
}

// A few passwords give a URL two readings. Those must be refused, or fail to log in.
func TestParseURL_GeneratedPasswords_AreReadAsByTheClient(t *testing.T) {
	for template, parse := range clientParsers {
		random := rand.New(rand.NewPCG(1, 2))
		var accepted, same int
		for i := range 6000 {
			without := []string{"", `/"@`, `/?#%"<>[\]^{|}` + "`"}[i%3] // nothing, as RDS, and what go-redis refuses
			typed := generatedPassword(random, without)
			url := strings.Replace(template, "PASSWORD", typed, 1)
			want, clientAccepts := parse(url)
			if clientAccepts {
				accepted++
			}
			u, err := driver.ParseURL(url)
			if err != nil {
				wantNoPartOf(t, typed, err)
				continue
			}
			if !slices.Equal(u.Hosts, []string{"db:1"}) {
				t.Fatalf("%s has the hosts %q", url, u.Hosts)
			}
			got, _ := u.Password()
			if got += u.Secret("password"); clientAccepts && got == want {
				same++
			}
			wantNoPartOf(t, typed, errors.Join(u.Check(), errors.New(u.String())))
		}
		t.Logf("%s: the client accepts %d, and we read %d of them alike", template, accepted, same)
		if accepted < 1000 || same*100 < accepted*99 {
			t.Errorf("%s: want 99 %% of at least 1,000", template)
		}
	}
}

func wantNoPartOf(t *testing.T, password string, err error) {
	t.Helper()
	const shortest = 5 // fewer characters occur in any text by chance
	for i := range len(password) - shortest + 1 {
		if strings.Contains(err.Error(), password[i:i+shortest]) {
			t.Fatalf("%q shows a part of %q", err, password)
		}
	}
}

func TestOpen_DefaultUserWithoutPassword_LogsIn(t *testing.T) {
	addr := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	l, err := lock.Open(expect.Context(t), "redis://default:@"+addr)
	expect.OK(t, err)
	defer l.Close()
	expect.OK(t, lock.Check(expect.Context(t), l))
}
