package localmount

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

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
