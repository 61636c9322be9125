package lease

import (
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// Patch is an edit of a record's text that applies to any version that meets its conditions. A
// record takes one compare-and-swap per round trip, but any number of patches.
//
// Each patch requires the record's epoch, which every other write changes. A record is patched only
// if all its entries have the same Others, and no patch changes that within the epoch. So a grant is
// safe if no holder has its slot, or for an exclusive lock if there is no holder.
// An entry is changed or removed only if its text is as it was read.
type Patch struct {
	Conditions   []Condition   // on the text before the replacements
	Replacements []Replacement // in order
}

// Condition holds if Text occurs from Min to Max times.
type Condition struct {
	Text     string
	Min, Max int
}

// Replacement replaces each Old with New.
type Replacement struct{ Old, New string }

// maxReplacements bounds how deeply a backend must nest them.
const maxReplacements = 72

// The text of entries has none of these, except entryStart: owners are percent-encoded.
const (
	entryStart = `{"id":`
	freedEnd   = `],"holders":[`
	holdersEnd = `],"waiters":[`
	waitersEnd = `]}`
	removed    = "#"
)

func (p *Patch) require(text string) {
	if c := (Condition{text, 1, 1}); !slices.Contains(p.Conditions, c) {
		p.Conditions = append(p.Conditions, c)
	}
}

func (p *Patch) limit(text string, most int) {
	p.Conditions = append(p.Conditions, Condition{text, 0, most})
}

// replace changes text if it is there.
func (p *Patch) replace(text, with string) {
	p.Replacements = append(p.Replacements, Replacement{text, with})
}

func (p *Patch) mustReplace(text, with string) {
	p.require(text)
	p.replace(text, with)
}

// patch returns the edit as a Patch, or nil if it needs a compare-and-swap. The base must accept patches.
func (e *edit) patch(claims []*driver.Claim) *Patch {
	base, p := e.base, new(Patch)
	if others, _ := base.commonOthers(); !e.hasOnly(others) {
		if len(e.granted) > 0 {
			return nil
		}
		e.Epoch = newEpoch() // for a waiter of another kind, which so voids the patches under way
	}
	p.require(epochText(base.Epoch))
	if e.Epoch != base.Epoch {
		p.replace(epochText(base.Epoch), epochText(e.Epoch))
	}
	for _, c := range claims { // their answers rely on their entries, even on unchanged ones
		if entry := base.find(c.ID); entry != nil {
			p.require(entry.encode())
		} else {
			p.limit(entryStart+`"`+c.ID+`"`, 0)
		}
	}
	for i := range base.Holders { // so does Revoke, which has no claim: a failover may have lost what it read
		if h := &base.Holders[i]; h.Revoked && len(claims) == 0 {
			p.require(h.encode())
		}
	}
	if !e.limitGrants(p) {
		return nil
	}
	holders := e.patchEntries(p, base.Holders, e.Holders, false)
	waiters := e.patchEntries(p, base.Waiters, e.Waiters, true)
	if holders != "" {
		p.replace(holdersEnd, holders+holdersEnd)
	}
	if waiters != "" {
		p.replace(waitersEnd, waiters+waitersEnd)
	}
	e.patchFreed(p)
	e.limitGrowth(p, waiters != "")
	p.replace(","+removed, "")
	p.replace("["+removed, "[")
	p.replace("[,", "[")
	if len(p.Replacements) > maxReplacements {
		return nil
	}
	return p
}

// patchEntries changes and removes the entries of one list, and returns the text to append to it.
// An offer is made only if the waiter is still there. The entry of a claim is required anyway.
func (e *edit) patchEntries(p *Patch, before, after []Entry, areWaiters bool) (added string) {
	after = slices.Clone(after)
	for i := range before {
		old := &before[i]
		j := indexOf(after, old.ID)
		if j < 0 || old.Until <= e.earliest {
			p.mustReplace(old.encode(), removed)
			continue
		}
		switch {
		case after[j] == *old:
		case areWaiters:
			p.replace(old.encode(), after[j].encode())
		default:
			p.mustReplace(old.encode(), after[j].encode())
		}
		after = slices.Delete(after, j, j+1)
	}
	var text strings.Builder
	for i := range after {
		text.WriteString("," + after[i].encode())
	}
	return text.String()
}

// patchFreed lists the slots that the edit frees, and no longer those that it takes.
func (e *edit) patchFreed(p *Patch) {
	for i := range e.granted {
		if s := e.granted[i].Slot; s != 0 {
			p.replace(freedText(s), removed)
		}
	}
	var added strings.Builder
	for i := range e.base.Holders {
		s := e.base.Holders[i].Slot
		if s != 0 && !slices.ContainsFunc(e.Holders, func(h Entry) bool { return h.Slot == s }) {
			added.WriteString("," + freedText(s))
		}
	}
	if added.Len() > 0 {
		p.replace(freedEnd, added.String()+freedEnd)
	}
}

// limitGrants adds the conditions that keep new holders apart from all others. The holders that
// the edit has removed may still be there, since the patch removes them too.
func (e *edit) limitGrants(p *Patch) (ok bool) {
	for _, h := range e.granted {
		switch {
		case h.Others == 0:
			if e.base.Token == 0 || len(e.granted) > 1 {
				return false
			}
			const field = `"token":%d,"epoch"`
			p.mustReplace(fmt.Sprintf(field, e.base.Token), fmt.Sprintf(field, e.Token))
			p.limit(`"token":`, 1+len(e.base.Holders))
		case slot.Is(h.Others):
			var former string
			if i := slices.IndexFunc(e.base.Holders, func(b Entry) bool { return b.Slot == h.Slot }); i >= 0 {
				former = e.base.Holders[i].encode()
			}
			for _, end := range []string{",", "}"} {
				text := fmt.Sprintf(`"slot":%d%s`, h.Slot, end)
				p.limit(text, strings.Count(former, text))
			}
		}
	}
	return true
}

// limitGrowth keeps the record within its limits, and a new holder from overtaking a waiter.
func (e *edit) limitGrowth(p *Patch, addsWaiter bool) {
	addsHolder := slices.ContainsFunc(e.granted, func(h Entry) bool { return indexOf(e.base.Waiters, h.ID) < 0 || indexOf(e.expired, h.ID) >= 0 })
	if !addsHolder && !addsWaiter {
		return
	}
	entries := len(e.Holders) + len(e.Waiters)
	further := max(e.room(), 0) / maxEntrySize // entries that others may have added
	if addsWaiter {
		further = min(further, MaxWaiters-len(e.Waiters))
	}
	if addsHolder {
		further = min(further, max(e.granted[0].Others+1-entries, 0))
	}
	p.limit(entryStart, len(e.base.Holders)+len(e.base.Waiters)+further)
}
