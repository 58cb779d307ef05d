package health

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Notices, the audit log and the history of metrics exist once, at the leader of group 0 (D31). The leader of a further
// group sends its part there, through the socket of its node.

var groupEventsRoute = apiv1.JSON[groupEvents, api.Empty]{Route: apiv1.GroupEvents}

// groupEvents is the request to groupEventsRoute.
type groupEvents struct {
	Group   uint32             `json:"group"`
	Notices []problem.Fact     `json:"notices,omitempty"`
	Audit   []audit.Event      `json:"audit,omitempty"`
	Figures map[string]float64 `json:"figures,omitempty"` // of the history, to be added to those of group 0
}

const (
	maxUnsent     = 4096 // notices, and audit events
	maxSent       = 32   // of each in one request
	uplinkTimeout = 10 * time.Second
	uplinkRetry   = 2 * time.Second
	uplinkLinger  = time.Second // for the last events of a term
)

// Uplink sends the events of a further group. They wait in memory while group 0 has no leader, and may arrive twice
// after its failover. Safe for concurrent use.
type Uplink struct {
	leader *client.Client
	log    *slog.Logger
	wake   chan struct{}

	sending chan struct{} // holds a token during flush

	mu     sync.Mutex
	unsent groupEvents // guarded by mu
}

// NewUplink returns the uplink of a store, which works until n closes; nil in group 0.
func NewUplink(n *datadir.Node) *Uplink {
	if n.Config.Group == 0 {
		return nil
	}
	u := &Uplink{
		leader: client.Dial("", "", n.Dir.First().Path), log: n.Log,
		wake: make(chan struct{}, 1), sending: make(chan struct{}, 1), unsent: groupEvents{Group: n.Config.Group},
	}
	ctx, stop := context.WithCancel(context.Background())
	go u.run(ctx)
	n.OnClose(func() error {
		defer u.leader.CloseIdle()
		defer stop()
		u.queue(func(q *groupEvents) { q.Figures = nil }) // not worth a delay
		last, cancel := context.WithTimeout(ctx, uplinkLinger)
		defer cancel()
		if err := u.flush(last); err != nil {
			u.queue(func(q *groupEvents) { u.logLost(q.Notices, q.Audit) })
		}
		return nil
	})
	return u
}

// Audit takes an event of the group's audit.Log. Requests that came through group 0 are in the log already.
func (u *Uplink) Audit(e audit.Event) {
	if e.Direct {
		u.queue(func(q *groupEvents) { q.Audit = append(q.Audit, e) })
	}
}

func (u *Uplink) queue(change func(*groupEvents)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	q := &u.unsent
	change(q)
	notices, events := min(len(q.Notices), maxUnsent), min(len(q.Audit), maxUnsent)
	u.logLost(q.Notices[notices:], q.Audit[events:])
	q.Notices, q.Audit = q.Notices[:notices], q.Audit[:events]
	chans.Wake(u.wake)
}

func (u *Uplink) logLost(notices []problem.Fact, events []audit.Event) {
	if len(notices)+len(events) > 0 {
		u.log.Warn("cannot send events to the leader of group 0: they are only in this log", "notices", notices, "audit", events)
	}
}

func (u *Uplink) run(ctx context.Context) {
	for ctx.Err() == nil {
		if u.flush(ctx) != nil {
			_ = clock.Sleep(ctx, clock.Real, uplinkRetry) // the loop sees the end
			continue
		}
		select {
		case <-u.wake:
		case <-ctx.Done():
		}
	}
}

// flush sends all that is queued.
func (u *Uplink) flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, uplinkTimeout)
	defer cancel()
	select {
	case u.sending <- struct{}{}:
		defer func() { <-u.sending }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		u.mu.Lock()
		q := u.unsent
		u.unsent.Figures = nil // newer ones will follow
		u.mu.Unlock()
		q.Notices, q.Audit = q.Notices[:min(len(q.Notices), maxSent)], q.Audit[:min(len(q.Audit), maxSent)]
		if len(q.Notices)+len(q.Audit)+len(q.Figures) == 0 {
			return nil
		}
		if _, err := client.Invoke(ctx, u.leader, groupEventsRoute, q); err != nil {
			return err
		}
		u.queue(func(all *groupEvents) {
			all.Notices, all.Audit = all.Notices[len(q.Notices):], all.Audit[len(q.Audit):]
		})
	}
}

// UplinkEndpoint is the other end of all Uplinks. log may be nil.
func UplinkEndpoint(n *Notices, r *Recorder, log *audit.Log, groups *admin.AllGroups) rest.Endpoint {
	return rest.JSON(groupEventsRoute, rest.RoleAdmin, func(ctx context.Context, q groupEvents) (out api.Empty, _ error) {
		if !rest.OnSocket(ctx) {
			return out, fsapi.Errorf(fsapi.Access, "only the nodes of the cluster report events")
		}
		audit.Note(ctx, func(e *audit.Event) { e.Changes = false })
		current := n.started.Load()
		if current == nil {
			return out, fsapi.Errorf(fsapi.Busy, "the server has just started: try again")
		}
		for _, f := range q.Notices {
			if f.Kind == kindCopyRepaired {
				n.Repaired(f.Subject)
				continue
			}
			f.Text, f.Todo = fmt.Sprintf("Group %d: %s", q.Group, groups.Localize(q.Group, f.Text)), groups.Localize(q.Group, f.Todo)
			current.entries.Add(f, nil)
		}
		for _, e := range q.Audit {
			e.Resource = strings.TrimSpace(fmt.Sprintf("%s (group %d)", e.Resource, q.Group))
			log.Append(e)
		}
		if q.Figures != nil {
			r.further.Store(q.Group, groupValues{r.o.Clock.Now(), q.Figures})
		}
		return out, nil
	}).Undocumented()
}
