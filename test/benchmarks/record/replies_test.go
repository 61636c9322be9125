package record

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// unheard has a caller give up before the answer comes. If its call returns the lock all the same,
// however late, the caller releases it.
func (c *cell) unheard(m faultproxy.Mode) outcome {
	a, b := c.user("A", long), c.user("B", long)
	a.withoutAnswers(m, 2*time.Second)
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second/2)
	defer cancel()
	return a.leavesFree(ctx, b)
}

func lostAnswer(c *cell) outcome { return c.unheard(faultproxy.DropReplies) }
func lateAnswer(c *cell) outcome { return c.unheard(faultproxy.HoldReplies) }

// waitsOn has a caller keep waiting while its replies are lost. Then its connections are reset.
func (c *cell) waitsOn(lostFor time.Duration) outcome {
	a, b := c.user("A", long), c.user("B", long)
	a.release(c.t.Context(), a.have()) // else the first request of zk.Lock only creates the name
	a.withoutAnswers(faultproxy.DropReplies, lostFor)
	ctx, cancel := context.WithTimeout(c.t.Context(), lostFor+2*slack)
	defer cancel()
	return a.leavesFree(ctx, b)
}

func resetAnswer(c *cell) outcome    { return c.waitsOn(time.Second / 2) }
func timedOutAnswer(c *cell) outcome { return c.waitsOn(6 * time.Second) } // go-redis waits for 5 s

func (u *user) withoutAnswers(m faultproxy.Mode, d time.Duration) {
	u.network(m)
	u.c.say("%s gets no answers", u.name)
	time.AfterFunc(d, u.restore)
}

// leavesFree takes the lock, releases it if that succeeded, and sees whether next can acquire it.
func (u *user) leavesFree(ctx context.Context, next *user) outcome {
	h, err := u.takeUnder(ctx, u.c.name(), long/2)
	if errors.Is(err, errNoCtx) {
		return differs("not cancelable")
	}
	if err == nil {
		u.release(u.c.t.Context(), h)
	}
	return next.free()
}
