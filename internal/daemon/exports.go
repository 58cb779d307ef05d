package daemon

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// exportsOf converts the configured NFS and 9P exports.
func exportsOf(c *config.Config) (list []export.Export) {
	for _, e := range c.Exports {
		list = append(list, export.Export{
			Path: e.Path, Clients: e.Clients, ReadOnly: e.ReadOnly, Squash: export.Squash(e.Squash), Uid: e.UID, Gid: e.GID, AnyPort: e.AnyPort,
			ManageGIDs: e.ManageGIDs,
		})
	}
	return list
}

// groupsOf returns the resolver for the group ids of NFS and 9P users.
func groupsOf(users *iam.Table) *export.Groups {
	return &export.Groups{Own: users.GidsByUid(uint32(os.Geteuid())), Host: export.HostGroups, Clock: clock.Real}
}

// markExports marks the exported directories, so that they keep their options when renamed, and closes the
// private folders in them. It runs when the settings change, and every minute for directories that are created later.
func (s *server) markExports(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	defer s.live.Follow(func(context.Context, *config.Config) error {
		select {
		case changed <- struct{}{}:
		default:
		}
		return nil
	})()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(time.Minute):
		}
		if err := s.store.Volumes.ProtectPrivateFolders(ctx, s.live.Now(), s.store.Users); err != nil && ctx.Err() == nil {
			s.log.Warn("cannot close the private folders to the clients of an export; retrying", "err", err)
		}
		rules, _ := export.Check(exportsOf(s.live.Now())) // the doors report bad ones
		if err := export.NewChecker(s.store.Volumes, nil).Mark(ctx, rules); err != nil && ctx.Err() == nil {
			s.log.Warn("cannot record the directory of an export: it loses its options if it is renamed", "err", err)
		}
	}
}

// warnOfExports logs the exports that clients cannot mount. These do not prevent the start, since a missing
// directory can be created while the server runs.
func (s *server) warnOfExports(ctx context.Context, c *config.Config) {
	if c.Group != 0 { // its volumes are served by the doors of group 0
		return
	}
	beyond := discovery.IsNonLoopback(c.NFS.Listen) || discovery.IsNonLoopback(c.NineP.Listen)
	if beyond && len(c.Exports) == 0 {
		s.log.Warn("other machines can mount nothing: there is no [[export]] that names them")
	}
	if !beyond && slices.ContainsFunc(c.Exports, func(e config.Export) bool { return len(e.Clients) > 0 }) {
		s.log.Warn("other machines cannot mount what [[export]] gives them: set nfs.listen or ninep.listen to an address that they reach, such as 0.0.0.0:2049")
	}
	rules, err := export.Check(exportsOf(c))
	if err != nil {
		return // the doors have refused them, or are off
	}
	for _, x := range rules {
		if _, _, err := export.Walk(ctx, s.store.Volumes, x.Path); err != nil && ctx.Err() == nil {
			s.log.Warn("clients cannot mount an export: make the directory, or correct its path", "path", x.Path, "err", err)
		}
	}
}
