package bucket

// This file explains the arithmetic of a bucket, and proves that it never exceeds its limit.
//
// # Arithmetic
//
// A bucket is the generic cell rate algorithm (ITU-T I.371) in exact integers. A limit adds Tokens
// every Per. Time is counted in ticks of some nanoseconds, and the rate in lowest terms is n/p
// tokens per tick. One unit is 1/p of a token, so each tick pays back exactly n units, and a
// request of c tokens costs exactly c*p units. Refill, cost and comparison are integer additions,
// and nothing is ever rounded.
//
// The state of a bucket is one amount, its debt: the number of missing units at some tick. Usually a tick is a
// nanosecond. For slow limits with a large burst, a tick is a microsecond, a millisecond or a second: the shortest of
// these with which the debt of an empty bucket fits into 61 bits. If none does, Validate rejects the limit.
//
// # Why it never admits more
//
// Claim: a bucket with the rate r = n/p and the burst B admits A <= B + r*(t1-t0) tokens from t0 to
// t1, for all t0 and t1.
//
// Let X be the tick at which the bucket will be full, times n (GCRA's theoretical arrival time). Equivalently, X is the
// stored debt plus n times the tick of that debt. At a tick t the bucket owes X - n*t, or nothing if that is negative.
// All times below are in ticks. For an admission of c tokens at t
//
//	(1)  X before it  <=  n*t + p*B - p*c   there was room
//	(2)  X after it   >=  n*t + p*c         refill before t is not kept
//
// and every admission makes X larger by at least p*c. Let i be the first admission from t0 to t1,
// and j the last one. If they are the same, A = c <= B. If not, X grows from (2) at i to (1) at j
// by all tokens that are admitted between them, which are A - ci - cj: n*ti + p*ci + p*(A-ci-cj) <=
// n*tj + p*B - p*cj. So p*A <= p*B + n*(tj-ti), which is the claim.
//
// With ticks of a nanosecond, (1) is the condition for an admission. The admission makes X the larger of X and n*t,
// plus p*c, which gives (2). With coarser ticks t lies between two of them, floor(t) and ceil(t). The condition uses
// floor(t), and the admission makes X the larger of X and n*ceil(t), plus p*c. So (1) and (2) still hold.
//
// That alone would deny the last token of a full bucket until the next tick. So if the bucket was
// full at floor(t) already, its debt is stored as of ceil(t). For the rest of the tick, no refill
// is subtracted from that debt. All tokens admitted in that tick count as one admission: they are B
// at most, X was n*floor(t) or less before them, and is n*ceil(t) plus their costs after them. If
// t0 or t1 cuts off a part of the tick, that only makes A smaller.
//
// The bucket never admits much less either. X is too large by n at most. A charge is recorded less than a tick late,
// and this error persists, without growing, until the bucket is full again. The bucket also reads its debt as of the
// beginning of a tick, which is again late by less than a tick. So if an ideal bucket with exact time has room for a
// request at t, this bucket admits the request less than two ticks later. This delay does not grow with time. With
// ticks of a nanosecond, the bucket is exact.
//
// An Instant that is older than the last admission is either used as it is, or treated as the time of that admission.
//
// # Queue
//
// A queue of Q tokens allows a debt of (B+Q)*p. If the bucket owes more than B*p after an admission, that admission is
// delayed until e, the first tick at which the bucket owes no more than B*p. The admission counts as of e, where (1)
// holds. For (2), X becomes the larger of X and n*e, plus p*c: any refill between the time when the bucket is full and
// e is lost.
//
// # Another limit
//
// A bucket whose limit changes owes as many tokens as before. Under a rate, the debt counts only up to the new burst.
// The rest would make the caller wait and protect nothing, so it is waived. Under a quota or in a window all used
// tokens count.
//
// From the change on, the claim holds for the new limit, because the proof above does not depend on the debt at t0.
//
// A caller that uses two limits in turn gains nothing either. Let b be the largest burst and s the highest rate of
// all limits that the bucket had. Then A <= b + s*(t1-t0) for all t0 and t1, even if the limit changes often. To
// prove this, let D be the debt that counts, W the waived debt, B the burst of the present limit, and U the debt of a
// bucket with the burst b and the rate s that had admitted the same requests. Because the waived debt is kept, at all
// times
//
//	(3)  U      <=  D + W
//	(4)  U + B  <=  D + b
//
// Both hold for a full bucket. An admission of c tokens adds c to U and to D. By (4), D + c <= B implies U + c <= b,
// so the bucket with b and s has room for it too, and it is enough to prove the claim for that bucket. Refill lowers
// U by s or to 0, and D by at most s. Refill that a full bucket cannot use lowers W, so D + W falls by at most s. If
// the burst grows to B', an equal part of W counts again. Then either D grows as much as B, or W becomes 0 and (3)
// implies (4). If the burst falls to B', D falls to B' and W grows by the difference: D <= B implied U <= b by (4),
// and so U + B' <= B' + b.
//
// Two kinds of debt can count beyond the new burst. The first kind is the debt of requests that wait for their turn
// in a queue: these requests proceed after the change. The second kind is late costs that are charged while a part of
// the debt is waived. So a caller that alternates between two limits has late costs waived only once, and not at each
// change.
//
// A reservation from before the change is settled as if it had reserved less from the start. Then less would have been
// waived, so the returned tokens lower W first, and then D. A reservation from after the change lowers only D. In both
// cases, the claims hold for the final costs.
//
// # Another period
//
// A period is a quota or a window without its amount: a month in Tokyo, a minute, or forever. A
// change of the amount alone leaves the debt as it is. Under any other limit, refill or the end of
// a shorter window could pay the debt before its period has ended. So package store parks a copy
// of the debt when a key leaves a period, and keeps it until the period ends. When the key returns,
// it owes the larger of two debts: the parked one, and the one that is converted from its last
// limit. Their sum could count tokens twice, because the converted debt may include the parked one.
//
// Claim: under a period, a key owes at least all that it has taken under that period since the
// period began. While the key stays, each admission adds its cost to the debt. When it returns, it
// owes at least as much as when it left. Tokens that it took under other limits meanwhile count
// only as far as they are in the converted debt.
//
// A reservation that is active when the key leaves is settled in the parked debt too. One that is
// made meanwhile, and is active when the key returns, is added to the parked debt before the two
// are compared. So the claim holds for final costs.
//
// # Refund
//
// After a refund, the bucket should be in the state that it would have without the Take. Without the Take, X would be
// lower by the units taken. But X would never have fallen below n*t at any later t, because the bucket would have been
// full. Nor would it have fallen below n*e if a caller has since been assigned the turn e. So a refund may return the
// smaller of two amounts: the units taken, and the lowest value of X - n*t since the Take. Refund uses a lower bound of
// that value: X after the Take, minus all later refunds, minus n times the last t or e. So X stays at or above its
// value without the Take, the other admissions would have had room anyway, and the claim holds for them. A store
// records the value itself, as it does for reservations.
//
// # Costs that are known afterward
//
// Settle and Overdraw take tokens even from an empty bucket, if a request has cost more than it was charged for. That
// only increases X, so the claim still holds for admitted requests. Let A be all tokens that are taken from t0 to t1,
// and O the debt beyond an empty bucket at t1. Then A <= B + r*(t1-t0) + O, because the bucket had at most B tokens at
// t0, gained r*(t1-t0), and owes the rest. O is never more than the costs of requests that were admitted while there
// was a token, and refill pays it before the next request is admitted. Overdraw drops costs beyond its own maximum, and
// A does not count these.
//
// # Reservations
//
// A reservation is a Take whose final cost is known later, and is usually lower. After its settlement, the bucket
// should be in the state that it would have if the reservation had requested that cost from the start. That is a refund
// of the unused tokens, but it comes minutes later, and other requests may have had refunds meanwhile. The lower bound
// above subtracts all other refunds, and would often be 0. So for keys with reservations, the store records the lowest
// debt between each reservation and the next one, minus the refunds of earlier ones. The settlement returns the smaller
// of two amounts: the unused tokens, and the lowest of these debts since the reservation. This is exact: without the
// unused tokens, the debt would be lower by this amount.
//
// The slots of a Concurrency limit are not stored in a bucket: the number in use is the sum of the active reservations.
// When copies of reservations are merged, the result is their union, and a reservation that has ended in either copy
// stays ended. So no reservation is lost, and none lasts forever.
