//go:build !linux

package clock

// Now reads the monotonic clock and the wall clock.
func Now() Instant { return portable() }
