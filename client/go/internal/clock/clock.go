// Package clock measures how old a grant is.
//
// Go's monotonic clock stands still while the machine is suspended, and NTP may slow it. Either would make an old grant look
// fresh, so two clocks are read, and the one that has advanced more counts.
package clock

import "time"

// Instant is a reading of both clocks.
type Instant [2]time.Duration

// Elapsed returns the time since the reading.
func (i Instant) Elapsed() time.Duration {
	now := Now()
	return max(now[0]-i[0], now[1]-i[1], 0)
}

var start = time.Now()

// Now reads the monotonic clock and the wall clock, unless the system has better ones. If the wall clock steps forward, a good
// grant is merely replaced.
var Now = func() Instant {
	now := time.Now()
	return Instant{now.Sub(start), time.Duration(now.UnixNano())}
}
