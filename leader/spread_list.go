package leader

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/engine/settings"
)

// NamesFrom makes [Spread] replace its names with each list that it receives. Work starts for added
// names and stops for removed ones. The others keep running, unless one must move for even shares.
//
// Any list may be empty, also the one that Spread is called with. An invalid list is logged, and
// the previous one stays, as it does when the channel is closed. Spread receives until it stops,
// also during an outage. Give each call its own channel, and do not modify a list after sending it.
//
// [Run] refuses this option.
func NamesFrom(lists <-chan []string) Option {
	return func(c *candidate) {
		c.lists = lists
		c.hasLists = true
	}
}

// nameList is a sorted list of valid names.
type nameList []string

func newNameList(group string, names []string) (nameList, error) {
	list := nameList(slices.Sorted(slices.Values(names)))
	for i, name := range list {
		if err := settings.CheckName(name); err != nil {
			return nil, err
		}
		if i > 0 && name == list[i-1] {
			return nil, fmt.Errorf("%w: duplicate name %.64q", lock.ErrInvalid, name)
		}
	}
	for _, suffix := range [...]string{"", activeSuffix, pausedSuffix, wantedSuffix, freedSuffix} {
		if name := group + membersSuffix + suffix; list.contains(name) {
			return nil, fmt.Errorf("%w: the name %.64q is reserved for counting the group's processes", lock.ErrInvalid, name)
		}
	}
	return list, nil
}

func (l nameList) contains(name string) bool {
	_, found := slices.BinarySearch(l, name)
	return found
}

// forwardLists offers the latest valid list to the balancer, so that a sender never waits for the store.
func forwardLists(ctx context.Context, group string, from <-chan []string, to chan<- nameList, log *slog.Logger) {
	var (
		latest  nameList
		pending chan<- nameList
	)
	for {
		select {
		case names, open := <-from:
			switch list, err := newNameList(group, names); {
			case !open:
				from = nil
			case err != nil:
				log.ErrorContext(ctx, "leader: invalid list of names, keeping the previous one", "err", err)
			default:
				latest = list
				pending = to
			}
		case pending <- latest:
			pending = nil
		case <-ctx.Done():
			return
		}
	}
}
