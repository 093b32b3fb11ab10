//go:build linux

package clock

import (
	"syscall"
	"time"
	"unsafe"
)

const monotonicRaw, boottime = 4, 7

// Linux has a clock that NTP does not slow, and one that counts suspensions. Some sandboxes lack them.
func init() {
	if read(monotonicRaw) > 0 && read(boottime) > 0 {
		Now = func() Instant { return Instant{read(monotonicRaw), read(boottime)} }
	}
}

// read returns 0 if there is no such clock.
func read(clock uintptr) time.Duration {
	var now syscall.Timespec
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clock, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano())
}
