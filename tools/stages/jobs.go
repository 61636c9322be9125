package main

import (
	"encoding/json"
	"io"
	"slices"
)

// printJobs divides stages among the workflow's parallel jobs. It prints a JSON array that has the
// arguments of scripts/stages for each job.
func printJobs(out io.Writer, stages []stage) error {
	var jobs []string
	for i, s := range stages {
		if i == 0 || slices.Contains(jobStarts, s.name) {
			jobs = append(jobs, s.name)
		} else {
			jobs[len(jobs)-1] += " " + s.name
		}
	}
	return json.NewEncoder(out).Encode(jobs)
}
