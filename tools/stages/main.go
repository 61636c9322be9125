// Stages runs the tiers of tests that CONTRIBUTING.md describes. scripts/stages builds it, and runs
// it in the top folder of the clone.
//
// plan.go says which tests each stage runs. A stage that fails does not stop the later ones, and no
// test is run again.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	from := flag.String("from", "", "begin at this `stage`")
	resume := flag.Bool("resume", false, "leave out the stages that this commit has passed")
	jobs := flag.Bool("jobs", false, "run nothing, and print the stages of each parallel job as JSON")
	flag.Usage = func() {
		log.Print("usage: scripts/stages [-from STAGE] [-resume] [-jobs] TIER|STAGE...")
		flag.PrintDefaults()
		log.Printf("\n%-18s %-8s %s", "STAGE", "TIER", "TESTS")
		for _, s := range plan {
			log.Printf("%-18s %-8s %s", s.name, s.firstTier(), s.about)
		}
	}
	flag.Parse()
	chosen, err := choose(plan, flag.Args(), *from)
	if err != nil {
		flag.Usage()
		log.Print(err)
		os.Exit(2)
	}
	if *jobs {
		if err := printJobs(os.Stdout, chosen); err != nil {
			log.Fatal(err)
		}
		return
	}
	tests, err := findTests(os.DirFS("."))
	if err != nil {
		log.Fatal(err)
	}
	runner := &stepRunner{tests: tests, settings: make(map[string][]string)}
	p := progress{dir: logDir, out: os.Stdout, commit: cleanCommit, perform: runner.perform, from: *from, resume: *resume}
	err = p.run(strings.Join(flag.Args(), ", "), chosen)
	fmt.Fprint(p.out, describeSkipped(runner.skipped))
	if err != nil {
		log.Fatal(err)
	}
}

// choose returns the stages that have one of the names or are in a tier of that name, in the
// order of the plan.
func choose(all []stage, names []string, from string) ([]stage, error) {
	if len(names) == 0 {
		return nil, errors.New("name a tier or a stage")
	}
	for _, name := range names {
		if !slices.ContainsFunc(all, func(s stage) bool { return s.isIn(name) }) {
			return nil, fmt.Errorf("no tier or stage is named %q", name)
		}
	}
	chosen := slices.DeleteFunc(slices.Clone(all), func(s stage) bool { return !slices.ContainsFunc(names, s.isIn) })
	if from != "" && !slices.ContainsFunc(chosen, func(s stage) bool { return s.name == from }) {
		return nil, fmt.Errorf("%s has no stage %q", strings.Join(names, ", "), from)
	}
	return chosen, nil
}
