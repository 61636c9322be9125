//go:build unix

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + path)
	must(t, err)
	return string(text)
}

// notOnMacOS has patterns for what bash 3.2, make 3.81 and BSD's tools lack, each with an example.
var notOnMacOS = map[string]string{
	`(^|[\s(|])(timeout|nproc|setsid|flock|tac|realpath|sha256sum|mapfile|readarray|coproc)\b`: "timeout 10 docker version",
	`\b(sed -[ir]|grep -\w*P|readlink -f|stat -c|date -d|touch -d|xargs -[rd]|wait -n)`:        "grep -oP x",
	`\b(cp|mv|rm|ln|mkdir|mktemp|sed|sort|head|tail|env) (-\w+ )*--\w`:                         "cp -L --parents a b",

	`\b(declare|local) -[Agnlu]`:     "declare -A images",
	`\$\{\w+(\^|,|@|\[-)`:            "${name^^}",
	`\$\{\w+\[[@*]\]\}`:              "${empty[@]}", // an error under set -u
	`\|&|&>>|;&|\[ -v |EPOCH|/proc/`: "go build |& tee",
	`\.ONESHELL|\.SHELLFLAGS|::=`:    ".ONESHELL:",
}

func TestScripts_OfDemoAndTest_UseOnlyWhatMacOSHas(t *testing.T) {
	comment := regexp.MustCompile(`(?m)(^|\s)#.*`)
	for pattern, example := range notOnMacOS {
		lacking := regexp.MustCompile(pattern)
		if !lacking.MatchString(example) {
			t.Errorf("%s does not match %q", pattern, example)
		}
		for _, file := range []string{"Makefile", "scripts/compare", "scripts/demo", "scripts/fast-build", "scripts/servers", "scripts/stages"} {
			if found := lacking.FindString(comment.ReplaceAllString(readFile(t, file), "")); found != "" {
				t.Errorf("%s uses %q", file, found)
			}
		}
	}
}

func TestServers_PullsTheImagesOfTheTests(t *testing.T) {
	images := regexp.MustCompile(`(?m)^\t"(\w+)": +"(.+?)"`).FindAllStringSubmatch(readFile(t, "internal/harness/testserver/engine.go"), -1)
	if len(images) != 4 {
		t.Fatalf("found the images %q, want four", images)
	}
	for _, image := range images {
		if want := strings.ToUpper(image[1]) + "_IMAGE:-" + image[2] + "}"; !strings.Contains(readFile(t, "scripts/servers"), want) {
			t.Errorf("scripts/servers lacks %s", want)
		}
	}
}

// mockProgram stands for every program. It reports calls that change something, and fails those
// whose first argument is in $FAIL.
const mockProgram = `#!/bin/sh
case "${0##*/} $1" in
"id -u") echo "${ID:-501}" ;;
"docker context") echo "unix:///my home/docker.sock" ;;
"docker pull" | "go build" | "install "*) echo "ran ${0##*/} $*" >&2 ;;
esac
case ,$FAIL, in *,$1,*) exit 1 ;; esac
[ "${0##*/}" != install ] || for file in $DEBIAN; do ln -sf "$PWD/mock" "usr/$file"; done
`

// debianFiles are those of all servers, below /usr.
const debianFiles = "bin/redis-server bin/etcd bin/java share/java/zookeeper.jar lib/postgresql/15/bin/initdb " +
	"lib/arch/faketime/libfaketime.so.1 sbin/pgbouncer sbin/pgpool sbin/krb5kdc sbin/kadmin.local sbin/mariadbd"

// runServers runs a copy of scripts/servers whose /usr has only mocks of those files. It returns the
// script's messages, and the environment that results.
func runServers(t *testing.T, args, files, env string) (string, error) {
	t.Helper()
	root := filepath.Join(t.TempDir(), "my clone")
	link := func(target, path string) { must(t, os.Symlink(target, filepath.Join(root, path))) }
	for file := range strings.FieldsSeq(debianFiles + " ../scripts/servers") {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, "usr", file)), 0o700))
	}
	must(t, os.WriteFile(root+"/scripts/servers", []byte(strings.ReplaceAll(readFile(t, "scripts/servers"), "/usr/", "usr/")), 0o600))
	must(t, os.WriteFile(root+"/mock", []byte(mockProgram), 0o700))
	for file := range strings.FieldsSeq(files + " bin/go bin/id bin/touch ../scripts/install") {
		link(root+"/mock", "usr/"+file)
	}
	for _, name := range []string{"bash", "dirname", "env", "ln", "sleep"} {
		path, err := exec.LookPath(name)
		must(t, err)
		link(path, "usr/bin/"+name)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-ec", `settings=$(bash scripts/servers `+args+`); eval "$settings"; env`)
	cmd.Dir, cmd.WaitDelay = root, time.Second
	cmd.Env = append(strings.Fields(env), "PATH="+root+"/usr/bin", "DEBIAN="+debianFiles)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestServers_OnEachMachine_RequiresTheMainStores(t *testing.T) {
	const (
		mainOnly = "INTERLOCK_REQUIRE=redis,etcd,zookeeper,postgres\n"
		all      = "INTERLOCK_REQUIRE=all\n"
	)
	for name, c := range map[string]struct {
		args, files, env string
		says             []string
		runs             int // pulls, builds and installations
	}{
		"only Docker":       {"--main", "bin/docker", "FAIL=image", []string{mainOnly, "DOCKER_HOST=unix:///my home/docker.sock\n", "HOST_OVERRIDE=127.0.0.1"}, 4},
		"images are there":  {"--main", "bin/docker bin/apt-get", "", []string{mainOnly}, 0},
		"no Docker context": {"--main", "bin/docker", "FAIL=context", []string{mainOnly}, 0},
		"some programs":     {"--main", "bin/docker bin/redis-server bin/java bin/initdb", "FAIL=image", []string{mainOnly, "From Docker: etcd zookeeper postgres"}, 3},
		"all but etcd":      {"--main", "bin/redis-server bin/java bin/initdb bin/postgres", "INTERLOCK_ZOOKEEPER_CLASSPATH=a/*:b", []string{mainOnly, "my clone/bin/etcd\n"}, 1},
		"root with Docker":  {"--main", "bin/docker bin/apt-get", "ID=0 FAIL=image", []string{all, "ran install redis-server"}, 1},
		"all programs":      {"--main", debianFiles, "", []string{all}, 0},
		"for any test":      {"", debianFiles, "", []string{all, "INTERLOCK_ETCD="}, 1},
		"only containers":   {"--main", debianFiles + " bin/docker bin/apt-get", "ID=0 INTERLOCK_SERVERS=container FAIL=image", []string{mainOnly}, 4},
	} {
		out, err := runServers(t, c.args, c.files, c.env)
		for _, want := range c.says {
			if err != nil || !strings.Contains(out, want) || strings.Count(out, "ran ") != c.runs {
				t.Errorf("%s: %v, want %q and %d calls in:\n%s", name, err, want, c.runs, out)
			}
		}
	}
}

func TestServers_NotToBeHad_StopsBeforeCompiling(t *testing.T) {
	for _, c := range []struct{ files, env, says string }{
		{"", "", "Install Docker, or install the servers:\n    redis-server on PATH"},
		{"", "ID=0", "not here: redis etcd zookeeper postgres."},
		{"bin/apt-get bin/redis-server", "", "--no-install-recommends etcd-server zookeeper postgresql\n"},
		{"bin/docker", "FAIL=version", "Docker does not answer"},
		{"bin/docker", "FAIL=image,pull", "lacks the image redis:"},
		{"bin/docker", "FAIL=image INTERLOCK_PULL=never", "lacks the image redis:"},
		{"bin/docker", "DOCKER_HOST=ssh://engine.invalid", "remote"},
		{"bin/docker", "INTERLOCK_SERVERS=process", "allows no container"},
	} {
		out, err := runServers(t, "", c.files, c.env)
		if err == nil || !strings.Contains(out, c.says) || strings.Contains(out, "ran go") {
			t.Errorf("with %q and %q: %v, want a failure that says %q:\n%s", c.files, c.env, err, c.says, out)
		}
	}
}
