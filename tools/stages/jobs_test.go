package main

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

func TestPrintJobs_NightlyRun_HasEachStageOnce(t *testing.T) {
	nightly, err := choose(plan, []string{"nightly"}, "")
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := printJobs(&out, nightly); err != nil {
		t.Fatal(err)
	}
	var jobs []string
	if err := json.Unmarshal(out.Bytes(), &jobs); err != nil {
		t.Fatal(err)
	}
	if len(jobs) != len(jobStarts)+1 {
		t.Errorf("got the jobs %q: each of %q must be a stage of the nightly run", jobs, jobStarts)
	}
	var ran []stage
	for _, job := range jobs {
		stages, err := choose(plan, strings.Fields(job), "")
		if err != nil {
			t.Fatal(err)
		}
		ran = append(ran, stages...)
	}
	if got, want := stageNames(ran), stageNames(nightly); !slices.Equal(got, want) {
		t.Errorf("the jobs run %q, want %q", got, want)
	}
}

func stageNames(stages []stage) (names []string) {
	for _, s := range stages {
		names = append(names, s.name)
	}
	return names
}
