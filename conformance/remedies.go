package conformance

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock"
)

// remedies say what a store must do to pass the checks that new stores fail most often.
var remedies = []struct{ checks, advice string }{
	{
		"clients-exclude goroutines-exclude processes-exclude",
		"Take must check that the lock is free and write it in one atomic step at the server, such as a conditional write.",
	},
	{
		"same-owner-excludes",
		"Recognize the holder by Claim.ID. Claim.Owner is only a label, which two holders may share.",
	},
	{
		"late-release-spares-others late-releases theft-is-told acquire-after-theft do-tells-loss",
		"Renew and Free may change the entry only if it has the claim's ID, checked atomically with the write. Otherwise they answer Gone with driver.ErrTaken, and create nothing.",
	},
	{
		"tokens-grow tokens-grow-after-theft token-asked-for stale-writer",
		"Take tokens from a counter that outlives the lock's entry, such as a revision of the whole store, in the same atomic step as the grant. Without one, set Fencing to FencingNone.",
	},
	{
		"tokens-grow-over-restart locks-survive-restart",
		"The server must write to disk before it answers. If it does not, promise at most FencingVolatile, and leave FaultRestart out of Survives.",
	},
	{
		"lost-answer-of-try lost-answer-of-write lost-grant-is-freed",
		"Answer Unknown if a write got no answer, never Held or Gone. A repeated Take that finds the claim's own ID answers Granted.",
	},
	{
		"lost-answer-of-update",
		"Answer Unknown if a write got no answer, and do not repeat it within the call. The next call must find the entry by the claim's ID, not by a revision that it remembers.",
	},
	{
		"late-request server-wakes",
		"Free must void an unanswered Take: make the Take's write conditional on a revision, and let Free change that revision even if the lock is free. A write on the condition that there is no entry cannot be voided.",
	},
	{
		"client-clock",
		"Send the TTL as a duration, and let the server's clock end the lock. Never write or compare a time from the client's time.Now.",
	},
	{
		"ttl-is-kept expiry-is-told-first cut-off-holder-stops-first shortest-ttl max-hold grace",
		"A lock must last for the whole Claim.TTL. If the server counts in larger units, set Traits.TTLStep and MinTTL. If it can end an entry up to one unit early, add that unit to every TTL.",
	},
	{
		"extend",
		"Renew must set the new TTL, but never shorten the time that is left. If the store cannot, leave Guarantees.Extend false.",
	},
	{
		"min-hold min-hold-outlives-close",
		"A Free with Claim.Keep must leave the lock in place, and answer Granted with Answer.Left set to the time for which the lock now lasts at least. Close must free nothing.",
	},
	{
		"names-are-separate name-hashes-are-wide",
		"A name may have any bytes. Encode it, as with base64, or hash it to 128 bits or more.",
	},
	{
		"ctx-is-obeyed paused-server",
		"Pass ctx to every request. If the client can block after ctx has ended, leave Traits.Prompt false.",
	},
	{
		"outage-is-not-held outage-is-not-refusal waiter-hears-of-outage server-restart acquire-after-partition",
		"Wrap every error that can pass by itself in driver.ErrUnavailable, in the Opener too, and let the client reconnect without limit.",
	},
	{
		"blip-is-survived release-without-store",
		"Answer Unknown during an outage. After it, the next call must connect again, or wait for the client to do so. If a lock ends with its connection, name Rejoin in Subject.Without.",
	},
	{
		"waiting-is-idle",
		"A waiter repeats Take ten times a second. Set a longer Answer.Again, or implement driver.Waiter.",
	},
	{
		"held-says-who",
		"With Held, set Answer.Left to the holder's remaining time. If the store cannot tell it, name Left in Subject.Without.",
	},
	{
		"owner-is-shown",
		"Store Claim.Owner with the lock, and return it in Answer.Holder. If the store cannot, name Owner in Subject.Without.",
	},
	{
		"inspect-held-for",
		"Store the time of the grant, not that of the request or of a renewal. If the store cannot, leave HeldFor 0.",
	},
	{
		"inspect-waiters",
		"If the store keeps no queue, name Waiters in Subject.Without.",
	},
	{
		"break break-ends-min-hold",
		"Revoke must mark the entry and leave it in place, so that the next Renew answers Gone with driver.ErrRevoked. If the store cannot, name Break in Subject.Without.",
	},
	{
		"dns-outage silent-address moved-name moved-name-leaves-running-server",
		"Give the client a dialer that remembers the last addresses of a host name, and replaces a silent or outdated connection. If it cannot have one, leave Subject.Maintenance false.",
	},
	{
		"url-mistakes",
		"The Opener must read its parameters and call URL.Check before it connects.",
	},
	{
		"url-password",
		"Log in with URL.User and URL.Password, and do not wrap a refused login in driver.ErrUnavailable. If the server has no passwords, or none with these characters, name Login in Subject.Without.",
	},
}

// remedy returns what to check after a failure, or "". One mistake can fail many checks, so its
// symptom counts before the name of the check.
func (o outcome) remedy() string {
	lost, isLost := errors.AsType[*lock.LostError](o.Err)
	entryWasTaken := isLost && lost.Cause == lock.CauseTaken
	switch {
	case errors.Is(o.Err, errMissingAbility): // the error says what to do
		return ""
	case strings.Contains(o.Err.Error(), "lease expired before the reply arrived"): // a child's error is only text
		return "Traits.MinTTL must be several times as long as Traits.Slack and a request together."
	case entryWasTaken && !mayLoseEntry(o.Check):
		return "A holder's entry was gone or replaced. Take must be atomic, Free must compare the claim's ID, and the server must keep an entry for its whole TTL."
	}
	for _, r := range remedies {
		if slices.Contains(strings.Fields(r.checks), o.Check.Name) {
			return r.advice
		}
	}
	return ""
}

// mayLoseEntry reports whether the check's own fault can explain a missing entry.
func mayLoseEntry(c check) bool {
	return c.Name == "lost-answer-of-update" || slices.Contains(c.needs, needSteal)
}

// failure returns the error of a failed check, with its rule and any remedy.
func (o outcome) failure() error {
	err := fmt.Errorf("%s: %w\nthe rule: %s", o.Check.Name, o.Err, o.Check.Rule)
	if remedy := o.remedy(); remedy != "" {
		return fmt.Errorf("%w\nwhat to check: %s", err, remedy)
	}
	return err
}
