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
   TICKS   Servers may restart empty, any number of times, before this tick. The first tick is 1.
   WRONG   The clocks that may be far off at each reading, as bits: 1, 2, 4 servers, 8 the clients.
   Each switch that begins with NO removes one step of the algorithm: see cases.txt. */

#define CLIENTS       2
#define CLIENT_CLOCK  3           /* its bit in WRONG */
#define AHEAD         (TICKS + 2) /* a tick that is never reached */
#define MICROS        4           /* in a tick: more than there are rounds */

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
/* A take whose reply does not count acts like an expiry. It needs states only with these switches. */
#define LATE_TAKES (COPIES || NO_VOTERS_ONLY || NO_SEND_ONCE)

/* Step 1 reaches server i: opTake and opCounter in one script, then round.ask. */
inline take(i) {
	!has(reached, i) && (voting || LATE_TAKES) && mayVote(i) ->
	reached = reached | (!NO_SEND_ONCE) << i;
	if
	:: key[i] = me
	:: voting /* the server answers that the lock is held */
	fi;
	if
	:: voting ->
		yes[me] = yes[me] | (key[i] == me) << i;
		seen = max(seen, counter[i]);
		readClock(i);
		earliest = min(earliest, time);
		latest = max(latest, time);
		time = 0
	:: LATE_TAKES && key[i] == me /* the reply is lost, or comes after the vote */
	fi;
	checkHolder()
}

/* round.issueToken: the client's time counts only within the range of the servers' clocks. */
inline choose() {
	!token && majority(yes[me]) ->
	readClock(CLIENT_CLOCK);
	time = max(time, earliest);
	time = min(time, latest);
	token = max(seen, (NO_TIME -> 0 : time * MICROS)) + 1;
	/* Clearing what is no longer read merges states. */
	seen = 0; time = 0; earliest = 0; latest = 0; began = 0; reached = reached * LATE_TAKES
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

active [CLIENTS] proctype client() {
	byte reached, confirmed;             /* servers, as bits */
	byte seen, earliest = AHEAD, latest; /* the greatest counter, and the range of the clocks */
	byte began, before;                  /* the tick and the greatest token when the round began */
	byte token, time;

	atomic { started == _pid -> started++; began = now; before = greatest }
	do
	:: atomic { take(0) }
	:: atomic { take(1) }
	:: atomic { take(2) }
	:: atomic { choose() }
	:: atomic { write(0) }
	:: atomic { write(1) }
	:: atomic { write(2) }
	:: atomic { copy(0) }
	:: atomic { copy(1) }
	:: atomic { copy(2) }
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
