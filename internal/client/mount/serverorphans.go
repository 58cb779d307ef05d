package mount

import (
	"context"
	"log/slog"
	"net"
	"os"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// ServerOrphans delivers the orphans in the data directory of a server whose own mounts have no session, such as a node
// that has turned failover off. Those of a named user need that user's mount. It is not safe for concurrent use.
type ServerOrphans struct {
	Data    string
	Store   string                                  // as in api.StoreHeader
	Dial    func(context.Context) (net.Conn, error) // opens a session as the local administrator
	Volumes func(context.Context) ([]string, error) // returns all names
	Log     *slog.Logger

	senders   map[string]*orphanSender // by the name of the volume
	unmatched map[identity]bool        // no volume has them
}

// Deliver tries each orphan once, for at most 45 seconds in all. It logs what remains.
func (o *ServerOrphans) Deliver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, orphanWait)
	defer cancel()
	o.deliverAll(ctx)
}

// Run tries each minute, until ctx ends. It returns nil.
func (o *ServerOrphans) Run(ctx context.Context) error {
	for clock.Sleep(ctx, clock.Real, orphanRetry) == nil {
		o.deliverAll(ctx)
	}
	return nil
}

func (o *ServerOrphans) deliverAll(ctx context.Context) {
	if o.senders == nil {
		o.senders, o.unmatched = map[string]*orphanSender{}, map[identity]bool{}
	}
	due := o.due()
	if len(due) == 0 {
		return
	}
	volumes, failed := o.Volumes(ctx)
	for _, volume := range volumes {
		if err := o.deliverTo(ctx, volume, due); err != nil {
			failed = err
		}
		if len(due) == 0 {
			return
		}
	}
	for id, spools := range due {
		why := failed
		if failed == nil {
			o.unmatched[id], why = true, errOtherIdentity
		}
		for _, s := range spools {
			o.Log.Warn("an earlier mount has not saved everything: 'strake spool' says what to do", "left", describe(s, new(s.status())), "why", why)
		}
	}
}

// due returns the identities that have unsent changes, each with its orphans.
func (o *ServerOrphans) due() map[identity][]spool {
	due := map[identity][]spool{}
	for _, s := range InData(o.Data).spools() {
		rec, err := s.record()
		isOurs := err == nil && rec.Identity.Store == o.Store && rec.Identity.User == "" && !o.unmatched[rec.Identity]
		if isOurs && s.isOrphan() && hasUnsent(new(s.status())) {
			due[rec.Identity] = append(due[rec.Identity], s)
		}
	}
	return due
}

// deliverTo delivers the orphans of a volume if they are due, and on success removes its identity from due.
func (o *ServerOrphans) deliverTo(ctx context.Context, volume string, due map[identity][]spool) error {
	if o.senders[volume] == nil {
		o.senders[volume] = newOrphanSender(InData(o.Data), remote.Options{
			Dial: o.Dial, Volume: volume, Host: machineName(), Version: api.Version(), SinceBoot: host.Uptime, Log: o.Log,
		})
	}
	sender := o.senders[volume]
	session, err := remote.Open(ctx, sender.session)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // it has changed nothing
	id := identity{Store: o.Store}
	if id.Volume, err = volumeIdentity(ctx, session); err != nil {
		return err
	}
	if len(due[id]) == 0 {
		return nil
	}
	sender.losses = &session.Losses
	sender.deliverAll(ctx, id)
	if err := ctx.Err(); err != nil { // the sender has not logged what remains
		due[id] = o.due()[id]
		return err
	}
	delete(due, id)
	return nil
}

// machineName names this machine to the server, and in conflict copies.
func machineName() string {
	name, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return name
}
