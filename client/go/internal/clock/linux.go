//go:build linux

package clock

import (
	"syscall"
	"time"
	"unsafe"
)

const monotonicRaw, boottime = 4, 7

// Some sandboxes lack these clocks.
var hasClocks = read(monotonicRaw) > 0 && read(boottime) > 0

// Now reads the clock that NTP does not slow, and the one that counts suspensions.
func Now() Instant {
	if !hasClocks {
		return portable()
	}
	return Instant{read(monotonicRaw), read(boottime)}
}

// read returns 0 if there is no such clock.
func read(clock uintptr) time.Duration {
	var now syscall.Timespec
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clock, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
