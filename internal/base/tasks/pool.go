package tasks

import (
	"context"
	"sync/atomic"
)

// maxIdle is how many workers may wait for a job.
const maxIdle = 16

// Pool runs each job at once, on an idle worker or a new one. It never queues a job. A new goroutine has
// to grow its stack first, which is a large part of the cost of a short request.
type Pool[Job any] struct {
	done <-chan struct{}
	run  func(Job)
	jobs chan Job
	idle atomic.Int32
}

// NewPool returns a Pool that calls run for each job. Idle workers exit when ctx ends; jobs
// still run after that.
func NewPool[Job any](ctx context.Context, run func(Job)) *Pool[Job] {
	return &Pool[Job]{done: ctx.Done(), run: run, jobs: make(chan Job)}
}

// Go starts the job and does not block.
func (p *Pool[Job]) Go(job Job) {
	select {
	case p.jobs <- job:
	default:
		go p.work(job)
	}
}

func (p *Pool[Job]) work(job Job) {
	for ok := true; ok; job, ok = p.next() {
		p.run(job)
	}
}

func (p *Pool[Job]) next() (job Job, ok bool) {
	defer p.idle.Add(-1)
	if p.idle.Add(1) > maxIdle {
		return job, false
	}
	select {
	case job = <-p.jobs:
		return job, true
	case <-p.done:
		return job, false
	}
}
