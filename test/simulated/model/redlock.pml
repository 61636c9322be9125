/* A Spin model of Redlock's fencing tokens. scripts/model runs the cases in cases.txt.
   Comments name the functions of package redlock that each step stands for.

   There are three servers, one lock and two clients. Each client makes one round of acquire.
   Any step may be delayed for ever, which stands for a pause, a late or lost request, or a client
   that gives up. A key may expire at any time, so any take may succeed.

   Time is counted in ticks of half a max_ttl. A correct clock shows the tick and nothing finer,
   since it may be 500 ms off. The model assumes that a round collects its votes in less than
   max_ttl, and that less than one token is issued per microsecond.

   These only take votes away, and are left out: the comparison of clocks, the deadline of a
   request, queues and releases. Also left out are retries, other locks that share the counter,
   and a restart from an old snapshot. Neither exclusion nor progress is checked.

   The properties:
   unique  No two grants have the same token.
   grows   A token is greater than every token that was granted before its round began.
   holder  A client that a majority would renew has the greatest token.

   The switches, which are 0 unless a case sets them:
   COPIES  A holder copies its lock to servers that lack it, and late grants count, as in the code.
   HOLDER  Check the third property too.
   OLD     The clients that propose no token, and so always need a second round, as bits: 1, 2.
   TICKS   Servers may restart empty, any number of times, before this tick. The first tick is 1.
   WRONG   The clocks that may be far off at each reading, as bits: 1, 2, 4 servers, 8 the clients.
   Each switch that begins with NO removes one step of the algorithm: see cases.txt. */

#define CLIENTS       2
#define CLIENT_CLOCK  3           /* its bit in WRONG */
#define AHEAD         (TICKS + 2) /* a tick that is never reached */
#define MICROS        4           /* in a tick: enough for two proposals and a token above them */

#define has(set, i)   (((set) >> (i)) & 1)
#define majority(set) (has(set, 0) + has(set, 1) + has(set, 2) >= 2)
#define max(a, b)     ((a) > (b) -> (a) : (b))
#define min(a, b)     ((a) < (b) -> (a) : (b))
#define me            (_pid + 1)

/* By server. */
byte key[3];        /* the client whose entry is stored, or 0 */
byte counter[3];
byte quarantine[3]; /* ticks until the server may vote */

/* By client, from 1. */
byte yes[CLIENTS + 1];     /* the servers that voted for it, as bits */
byte granted[CLIENTS + 1]; /* its token, once it is granted */
byte past[CLIENTS + 1];    /* the counters that can no longer change its token, as bits */

byte greatest; /* the greatest granted token */
byte now = 1;
byte started;  /* how many clients have begun */

/* A failed assertion prints its expression, so each property passes through a variable of its name. */
hidden byte unique, grows, holder;

/* renewal.close: a majority of the servers that store the client's entry renews the lock. */
#define keysOf(c)   ((key[0] == c) | (key[1] == c) << 1 | (key[2] == c) << 2)
#define holds(c)    (granted[c] && majority(keysOf(c) & (COPIES -> 7 : yes[c])))
#define accepted(c) (!holds(c) || granted[c] == greatest)

inline checkHolder() {
	holder = !HOLDER || (accepted(1) && accepted(2));
	assert(holder)
}

inline readClock(which) {
	if
	:: time = now
	:: has(WRONG, which) -> time = 0
	:: has(WRONG, which) -> time = AHEAD
	fi
}

/* store.roundTimeout bounds the vote. */
#define voting     (!token && now - began <= 1)
/* quarantine.vote */
#define mayVote(i) (quarantine[i] == 0 || NO_QUARANTINE)
/* A take whose reply does not count leaves a key that acts like an expiry, except with these switches. */
#define LATE_TAKES (COPIES || NO_VOTERS_ONLY || NO_SEND_ONCE)

/* counterLua. A proposal may come from the previous tick, which is more than the code allows. */
#define timely (proposal / MICROS == time || proposal / MICROS + 1 == time || NO_TIMELY)
#define above(i) (proposal > counter[i] || NO_ABOVE)
/* Servers with the same kind of clock are interchangeable, so the first client asks them in order. */
#define inOrder(i) (me > 1 || i == 0 || has(reached << 1, i) || has(WRONG ^ WRONG << 1, i) || NO_SEND_ONCE)

/* Step 1 reaches server i: opTake and opPropose in one script, then round.ask. */
inline take(i) {
	!has(reached, i) && (voting || LATE_TAKES || proposal) && mayVote(i) && inOrder(i) ->
	reached = reached | (!NO_SEND_ONCE) << i;
	past[me] = past[me] | reached;
	if
	:: key[i] = me
	:: voting /* the server answers that the lock is held */
	fi;
	readClock(i);
	if
	:: key[i] == me && proposal && above(i) && timely -> counter[i] = max(counter[i], proposal); accepts = 1
	:: true /* too early or too late within the tick; so each client can also act as an OLD one */
	fi;
	if
	:: voting ->
		yes[me] = yes[me] | (key[i] == me) << i;
		confirmed = confirmed | accepts << i;
		seen = max(seen, (accepts -> proposal - 1 : counter[i]));
		earliest = min(earliest, time);
		latest = max(latest, time)
	:: (LATE_TAKES || accepts) && key[i] == me /* the reply is lost, or comes after the vote */
	:: else -> key[i] = 0 /* see LATE_TAKES */
	fi;
	time = 0; accepts = 0;
	checkHolder()
}

/* round.close. A pause before it would only make the properties easier to meet. */
inline grant() {
	printf("client %d is granted token %d\n", me, token);
	unique = token != granted[1] && token != granted[2];
	assert(unique);
	grows = token > before;
	assert(grows);
	granted[me] = token;
	greatest = max(greatest, token);
	checkHolder();
	confirmed = 0; before = 0; yes[me] = yes[me] * !COPIES /* merges states */
}

/* round.issueToken: the proposal if a majority has accepted it. Otherwise step 2 follows, and the
   client's time counts only within the range of the servers' clocks. */
inline choose() {
	!token && majority(yes[me]) ->
	if
	:: (majority(confirmed) || (NO_MAJORITY && confirmed)) && (seen < proposal || NO_GREATEST) ->
		token = proposal;
		grant()
	:: else ->
		readClock(CLIENT_CLOCK);
		time = max(time, earliest);
		time = min(time, latest);
		token = max(seen, (NO_TIME -> 0 : time * MICROS)) + 1;
		confirmed = 0
	fi;
	/* Clearing what is no longer read merges states. */
	seen = 0; time = 0; earliest = 0; latest = 0; began = 0; past[me] = 7
}

#define stillHeld(i) (key[i] == me || NO_RECHECK)
#define votedYes(i)  (has(yes[me], i) || NO_VOTERS_ONLY)

/* Step 2 reaches server i, even in quarantine: opCounter and opRenew, then tokenWrite.send. */
inline write(i) {
	token ->
	counter[i] = max(counter[i], (NO_WRITE -> 0 : token));
	if
	:: !granted[me] && stillHeld(i) && votedYes(i) -> confirmed = confirmed | 1 << i
	:: true /* the key has expired, or the reply is lost */
	fi;
	if
	:: majority(confirmed) -> grant()
	:: else
	fi
}

/* store.refill reaches server i, even in quarantine, any number of times. It writes no counter. */
inline copy(i) {
	COPIES && granted[me] ->
	key[i] = me;
	checkHolder()
}

/* This merges states that no later step can tell apart. Of a counter that no client will read,
   only restart looks whether it is set. Of a granted client's key, only checkHolder does. */
inline mergeServer(i) {
	counter[i] = (has(past[1] & past[2], i) -> counter[i] > 0 : counter[i]);
	key[i] = (granted[key[i]] && !HOLDER -> 0 : key[i])
}

#define farOff           (proposal / MICROS == AHEAD || proposal / MICROS + 1 < now)
#define cannotBeAccepted (reached == 7 || (farOff && (WRONG & 7) == 0 && !NO_TIMELY))

inline merge() {
	d_step {
		mergeServer(0); mergeServer(1); mergeServer(2);
		proposal = (cannotBeAccepted && (token || !confirmed) -> 0 : proposal);
		/* These cases do not rely on the range of the clocks. A wider one only adds behaviour. */
		earliest = (WRONG == 15 || WRONG == 1 -> 0 : earliest);
		latest = (WRONG == 15 -> AHEAD : latest)
	}
}

/* After the last grant only the third property can still fail. */
#define undecided (HOLDER || !granted[1] || !granted[2])

active [CLIENTS] proctype client() provided (undecided) {
	byte reached, confirmed;             /* servers, as bits */
	byte seen, earliest = AHEAD, latest; /* the greatest counter, and the range of the clocks */
	byte began, before;                  /* the tick and the greatest token when the round began */
	byte proposal, token, time, accepts;

	/* store.newRound. Two proposals of one tick may be equal, or in either order. */
	atomic {
		started == _pid -> started++; began = now; before = greatest;
		readClock(CLIENT_CLOCK);
		if
		:: has(OLD, _pid)
		:: !has(OLD, _pid) -> proposal = time * MICROS + 1
		:: !has(OLD, _pid) -> proposal = time * MICROS + 2
		fi;
		time = 0
	}
	do
	:: atomic {
		if
		:: take(0)
		:: take(1)
		:: take(2)
		:: choose()
		:: write(0)
		:: write(1)
		:: write(2)
		:: copy(0)
		:: copy(1)
		:: copy(2)
		fi;
		merge()
	}
	od
}

/* To save states, time passes only during a quarantine, and a server without a counter does not
   restart: that would act like an expiry. */
inline restart(i) { now < TICKS && counter[i] -> key[i] = 0; counter[i] = 0; quarantine[i] = 2 }
inline age(i)     { quarantine[i] = max(quarantine[i], 1) - 1 }

active proctype servers() {
	do
	:: d_step { restart(0) }
	:: d_step { restart(1) }
	:: d_step { restart(2) }
	:: d_step { quarantine[0] || quarantine[1] || quarantine[2] -> now++; age(0); age(1); age(2) }
	od
}
