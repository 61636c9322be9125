//go:build unix

package acceptance

import (
	"encoding/base64"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// The scripts of the CI workflow in examples/github-actions.
const (
	migrateStep = iota
	deployStep
	releaseStep
)

// workflow is one run of that workflow.
type workflow struct {
	*workspace

	scripts [][]string
}

func newWorkflow(t *testing.T) workflow {
	page := readFile(t, "../../../examples/github-actions/deploy.yml")
	if regexp.MustCompile(`if: .*(outputs|TICKET)`).MatchString(page) {
		t.Error("the workflow skips a job or a step if the ticket is missing")
	}
	w := newWorkspace(t, deploy(t, stores["redis"], catalog.Options{}).URL)
	for _, job := range []string{"migrate.sh", "deploy.sh"} {
		writeScript(t, w.path(job), "LOCK_TOKEN=0; "+shortJob)
	}
	return workflow{w, regexp.MustCompile(`(?m)^ +run: \|\n((?: {10}.*\n)+)`).FindAllStringSubmatch(page, -1)}
}

func (w workflow) step(n int, ticket string) *process {
	cmd := exec.Command("/bin/sh", "-ec", `interlock() { "$INTERLOCK" "$@"; }`+"\n"+w.scripts[n][1])
	cmd.Env = []string{"GITHUB_OUTPUT=" + w.path("outputs"), "GITHUB_RUN_ID=7", "TICKET=" + ticket}
	return w.start(cmd)
}

// dropsOutput reports whether GitHub's runner finds secret in a job's output. It also looks for
// the base64 of the secret, and of the secret without its first one or two bytes.
func dropsOutput(output, secret string) bool {
	for shift := range min(3, len(secret)) {
		if strings.Contains(output, base64.StdEncoding.EncodeToString([]byte(secret[shift:]))) {
			return true
		}
	}
	return strings.Contains(output, secret)
}

func TestTicketWorkflow_SecretsMatchTheTicket_Deploys(t *testing.T) {
	t.Parallel()
	w := newWorkflow(t)
	w.step(migrateStep, "").exits(0)
	output := strings.TrimSpace(strings.TrimPrefix(readFile(t, w.path("outputs")), "ticket="))
	for _, secret := range []string{"deploy", "k1"} {
		if !dropsOutput(strings.ReplaceAll(output, ",", ""), secret) || dropsOutput(output, secret) {
			t.Errorf("the secret %q must match the ticket, but not the output %s", secret, output)
		}
	}
	w.step(deployStep, output).exits(0)
	w.step(releaseStep, output).exits(0)
	w.ranOnce(2, 1)
	w.interlock("status", "deploy").exits(1)
}

func TestTicketWorkflow_OutputIsDropped_FailsAndFreesItsOwnLock(t *testing.T) {
	t.Parallel()
	w := newWorkflow(t)
	w.step(migrateStep, "").exits(0)
	w.step(deployStep, "").exits(exitUsage).prints("the ticket is empty")
	w.step(releaseStep, "").exits(0)
	w.ranOnce(1, 1)

	next := w.ticket("--for=1h", "--owner=run 70", "deploy")
	w.step(releaseStep, "").exits(exitHeld)
	w.interlock("release", next).exits(0)
}
