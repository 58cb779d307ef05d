package localmount

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"unsafe"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

// macKernel is the kernel of this machine.
type macKernel struct{}

func (macKernel) table() ([]mountinfo.Mount, error) { return mountinfo.Read("self") }

func (macKernel) run(ctx context.Context, program string, args ...string) error {
	ended := make(chan error, 1)
	go func() { // a program that waits for NFS in the kernel may outlast its SIGKILL
		out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%s: %s (%w)", program, strings.Join(strings.Fields(string(out)), " "), err)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", program, ctx.Err())
	}
}

func (macKernel) writeBack(ctx context.Context, dir string) error {
	ended := make(chan error, 1)
	go func() { ended <- syncVolume(dir) }() // the mount option intr lets a kill end this call
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// syncVolume is sync_volume_np(3) with SYNC_VOLUME_WAIT, for which Go has no wrapper.
func syncVolume(dir string) error {
	const fsiocSyncVolume, fsctlSyncWait = 0x80044101, 1 << 1 // sys/fsctl.h
	path, err := syscall.BytePtrFromString(dir)
	if err != nil {
		return err
	}
	flags := uint32(fsctlSyncWait)
	_, _, errno := syscall.Syscall6(syscall.SYS_FSCTL, uintptr(unsafe.Pointer(path)), fsiocSyncVolume, uintptr(unsafe.Pointer(&flags)), 0, 0, 0)
	if errno != 0 { // privacy settings can deny a service the path; sync(2) needs none, but need not wait
		return syscall.Sync()
	}
	return nil
}
