package torture

import "strings"

// number is shared storage: callers add to it under a lock. A guarded number refuses
// requests with a token below the highest that it has seen.
type number struct {
	value   int64
	highest int64 // token
	added   int
	refused int
	lost    int // additions that were overwritten by a caller that had read the number before
}

func (n *number) serve(e event) answer {
	if strings.HasPrefix(e.Name, "guarded ") {
		if e.Token < n.highest {
			n.refused++
			return answer{Caller: e.Caller, Refused: true}
		}
		n.highest = e.Token
	}
	if e.Kind == "write" {
		n.added++
		if e.Value != n.value+1 {
			n.lost++
		}
		n.value = e.Value
	}
	return answer{Caller: e.Caller, Value: n.value}
}
