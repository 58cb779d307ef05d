package harness

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Do calls fn on a thread in the namespace. Sockets that fn opens stay there; goroutines that it starts run outside.
func (n *Netns) Do(fn func() error) error {
	f, err := os.Open(n.path())
	if err != nil {
		return err
	}
	defer f.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		err := unix.Setns(int(f.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = fn()
		}
		done <- err
	}()
	return <-done
}
