package session

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const syncRetryInterval = 250 * time.Millisecond

// retrySync calls do, which makes data durable. In a cluster it retries while the needed nodes are unreachable: the
// data is still buffered, and a program would take an error from fsync for a loss.
func (s *session) retrySync(ctx context.Context, do func() error) error {
	for {
		err := do()
		if s.srv.o.ConfirmLeadership == nil || fsapi.KindOf(err) != fsapi.NoDevice {
			return err
		}
		select {
		case <-s.srv.o.Clock.After(syncRetryInterval):
		case <-ctx.Done():
			return err
		case <-s.ctx.Done():
			return err
		}
	}
}
