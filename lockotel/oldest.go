package lockotel

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/interlock-go/lock"
)

// holdAges knows when the locks that are held were granted.
type holdAges struct {
	mu      sync.Mutex
	classes map[attribute.Distinct]*classHolds
}

type classHolds struct {
	attributes attribute.Set
	granted    map[time.Time]int // negative if a hold's end was reported before its beginning
}

// add counts a hold that has begun (1) or ended (-1).
func (a *holdAges) add(e lock.Event, attributes attribute.Set, n int) {
	if e.Leader {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	class := a.classes[attributes.Equivalent()]
	if class == nil {
		class = &classHolds{attributes: attributes, granted: make(map[time.Time]int)}
		a.classes[attributes.Equivalent()] = class
	}
	class.granted[e.Granted] += n
	if class.granted[e.Granted] == 0 {
		delete(class.granted, e.Granted)
	}
}

// observe reports the age of each class's oldest hold, or 0 if it has none.
func (a *holdAges) observe(_ context.Context, o metric.Float64Observer) error {
	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, class := range a.classes {
		var oldest time.Duration
		for granted, n := range class.granted {
			if n > 0 {
				oldest = max(oldest, now.Sub(granted))
			}
		}
		o.Observe(oldest.Seconds(), metric.WithAttributeSet(class.attributes))
	}
	return nil
}
