package weir

import "time"

// Asking.
const (
	// A node without a leader says so after half a second, so a node that takes twice as long probably hangs.
	tryTimeoutDefault = time.Second
	tryTimeoutMax     = 10 * time.Second
	// How often an attempt doubles that timeout, once for each round without an answer.
	tryDoublingsMax = 2
	// Nodes that an attempt asks before it pauses. Two of five may be down while the cluster works.
	triesPerRoundMax = 3
	// The longest long poll, and so about the longest that a node which hangs can hold up a waiting call.
	pollMax = 10 * time.Second
	// The pause between two rounds is a random time between these. Most silences are elections, which are short and hit a
	// whole fleet at once.
	pauseMin, pauseMax = 100 * time.Millisecond, 400 * time.Millisecond
	// The pause doubles after each such time of silence, up to 6.4 s. No place in the queue expires that soon.
	pauseDoublesEvery = 3 * time.Second
	pauseDoublingsMax = 4
	// The longest pause for overload that is kept. Nodes ask for seconds, so a longer one is a fault.
	overloadPauseMax = time.Minute
	// A call with a place in the queue waits for no longer pause, or it would lose the place. Nodes name those for new calls.
	placedPauseMax = 2400 * time.Millisecond
	// The time asked for between a node's answer and the send, unless answers have lately taken longer.
	sendWithinMin = 50 * time.Millisecond
	// Late grants that are replaced without a pause.
	latesInARowMax = 3
	// How long a call waits for file descriptors or ports. It then fails, since the waiting calls may hold what is lacking.
	shortageMax = 30 * time.Second
	// Attempts in a ticket that may hold the call's place: the last one that was answered, the two after it, and the latest.
	ticketAttemptsMax = 4
	// A ticket has an id and those attempts, all of which JSON may escape.
	ticketBytesMax = 2048
)

// Outages.
const (
	// Longer than an election takes.
	ungatedAfterDefault = 3 * time.Second
	ungatedAfterMax     = time.Hour
	// Safe for a hundred clients.
	localShareDefault = 0.01
	// The pause between two probes in an outage is a random time between these.
	probeMin, probeMax = 250 * time.Millisecond, 750 * time.Millisecond
	// In an outage, one of so many probes goes through the log, since a branch can decide without a quorum.
	logProbeEvery = 4
	// A timer that fires this late shows that this process stood still, and says nothing about the cluster.
	stallMin = 200 * time.Millisecond
	// A probe that fails this soon was refused. Repeating three such probes puts an outage off by little.
	refusedWithin = 100 * time.Millisecond
	// Callers whose refused credentials are remembered: more targets and tenants than a worker with wrong rights is likely to name.
	refusalsMax = 256
	// How long such a refusal counts: longer than a search among silent nodes takes to return to the one that refused.
	refusalStands = time.Minute
	// Attempts that are remembered as deferred without an answer: a few megabytes. One that is forgotten may be charged twice.
	unansweredMax = 32_768
	// The pause of a call that a spent limit holds. It need not hurry, but is back before its place expires.
	heldMin, heldMax = 2 * time.Second, 5 * time.Second
)

// Work in the background.
const (
	// Releases and cancels that await an answer. Further ones are dropped, and their charges expire by themselves.
	deliveriesMax = 16_384
	// How long one is repeated at first. By then the slots of a usual TTL have been freed anyway.
	deliverFor = 30 * time.Second
	// How long a release passes on what the provider said of its limits, as in the other clients.
	freshFor = 10 * time.Second
	// How long a release is kept after that, from feature level 5: half of the time in which it corrects an estimate.
	keptFor = 24 * time.Hour
	// How long the cluster remembers the report of an ungated call. It would charge a later one as another call.
	correctsFor = 48 * time.Hour
	// Kept releases, and their size: as many as a large process has running calls, and a kilobyte for each.
	keptMax, keptBytesMax = 16_384, 16 << 20
	// While their target does not answer, one of them is tried after a further random pause between these.
	keptPauseMin, keptPauseMax = 500 * time.Millisecond, 1500 * time.Millisecond
	// Requests of one kind that are sent at a time. Enough for 10,000 calls a second at 25 ms each.
	firstTriesMax = 256
	// Those of them that may be repeating a request, so that a cluster in trouble gets a few hundred a second at most.
	repeatsMax = 16
	// How often a grant without slots is extended. It lasts ten minutes at least, so two extensions may fail.
	extendEvery = 3 * time.Minute
	// How long Close delivers what is pending: enough for a node that hangs and an election.
	closeWithin = 5 * time.Second
	// The shortest time between two equal warnings.
	warnEvery = time.Minute
	// Mistakes of the program that are remembered, so that each is warned of once.
	mistakesMax = 1024
	// The handle of an ungated call has some 36 names, all of which JSON may escape, in base64. A node's grants are shorter.
	handleBytesMax = 40 << 10
)

// The transport.
const (
	// By default a request waits for this part of its timeout at most. The provider needs the rest for its answer.
	waitDivisor = 2
	// The longest wait of a request that is signed for AWS, which accepts a signature for five minutes.
	signedWaitMax = 4 * time.Minute
	// How often a throttled call is sent again. A provider that still refuses it has a reason that Weir cannot see.
	retriesMax = 3
	// The pause before the first of these if the provider names none. It doubles, and up to half of it is left out.
	retryPause = 250 * time.Millisecond
	// A request without a deadline does not wait this long for a retry. It is the default timeout of the SDKs.
	retryPauseMax = 10 * time.Minute
	// Bounds of the pause before a request asks again that only reservations keep out. A running call may end at any moment.
	reservedPauseMin, reservedPauseMax = 100 * time.Millisecond, time.Second
	// How much of an error's body is read before its verdict is asked for.
	errorBytesMax = 64 << 10
	// The largest request that is read for its estimate. Providers accept less.
	requestBytesMax = 64 << 20
	// The most that is read of a form that is a stream before its call asks. Providers take sound and images of 25 MB.
	formAheadBytesMax = 32 << 20
	// The longest wait for that. A form that comes more slowly, such as a live recording, has to name its model first.
	formAheadWithin = 2 * time.Second
	// How long the cluster's verdict is waited for, before the status alone decides.
	verdictWithin = 2 * time.Second
	// Errors that RefusalOf looks through. A framework around an SDK makes fewer than ten.
	layersMax = 64
)
