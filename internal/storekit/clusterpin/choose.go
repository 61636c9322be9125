package clusterpin

import "time"

// Choose returns the cluster of most listed servers, or else the only one that has answered. ids has
// the identity of each listed server, or "" if it has not answered. If none has, the result is "".
// With a majority, further answers cannot change the choice.
func Choose(ids []string) (id string, majority bool, err error) {
	votes := make(map[string]int)
	for _, vote := range ids {
		if vote == "" {
			continue
		}
		id = vote
		if votes[id]++; 2*votes[id] > len(ids) {
			return id, true, nil
		}
	}
	if len(votes) > 1 {
		return "", false, ErrMixed
	}
	return id, false, nil
}

// TieWait is how long Open waits for the other half of the servers once one half agrees.
const TieWait = time.Second

// Quorum says for whose answers [Poll] waits.
type Quorum uint8

// The Quorums.
const (
	Most Quorum = iota // until the rest cannot outvote a cluster, to choose one
	All                // to follow one
)

// Poll asks n servers at once. An answer that has not arrived is the zero value.
func Poll[A interface{ Identity() string }](n int, quorum Quorum, ask func(i int) A) []A {
	answers, arrived, done := make([]A, n), make([]A, n), make(chan int, n)
	for i := range n {
		go func() {
			arrived[i] = ask(i)
			done <- i
		}()
	}
	var tie <-chan time.Time
	counts := make(map[string]int)
	for range n {
		select {
		case i := <-done:
			answers[i] = arrived[i]
			id := answers[i].Identity()
			counts[id]++
			switch {
			case quorum == All || id == "":
			case 2*counts[id] > n:
				return answers
			case 2*counts[id] == n:
				tie = time.After(TieWait)
			}
		case <-tie:
			return answers
		}
	}
	return answers
}
