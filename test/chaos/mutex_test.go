//go:build chaos

package chaos

import _ "unsafe" // for go:linkname

// Time in a synctest bubble stands still while a goroutine waits for a mutex. The store holds mutexes across calls of
// drives, so a slow drive would deadlock the test. This file tells the runtime that such a goroutine is idle. It needs
// -ldflags=-checklinkname=0, and unlike a patched runtime it recompiles nothing.

// minWaitReasons is at most the length of the runtime's two tables.
const minWaitReasons = 32

//go:linkname waitReasons runtime.waitReasonStrings
var waitReasons [minWaitReasons]string

//go:linkname idleInSynctest runtime.isIdleInSynctest
var idleInSynctest [minWaitReasons]bool

func init() {
	found := 0
	for i, reason := range waitReasons {
		if reason == "sync.Mutex.Lock" || reason == "sync.RWMutex.Lock" || reason == "sync.RWMutex.RLock" {
			idleInSynctest[i] = true
			found++
		}
	}
	if found != 3 {
		panic("this version of Go has other wait reasons: compare mutex_test.go with runtime/runtime2.go")
	}
	canSimulate = true
}
