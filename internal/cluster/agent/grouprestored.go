package agent

import (
	"errors"
	"log/slog"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// A further group that was rebuilt or restored is a store without voters, and so is the first. No leader orders its
// part to be served, so the command that restores it records the part, and the server of the data directory starts it.

func partsOf(cfg config.Config, log *slog.Logger) *groupParts {
	n := datadir.New(cfg, log)
	return newGroupParts(&n, nil, nil)
}

// HasGroup reports whether a node's data directory has metadata of a further group, or may have, or is a voter's in it.
func HasGroup(dataDir string, number uint32) bool {
	at := datadir.Layout{Path: dataDir}.Group(number)
	names, err := os.ReadDir(at.Meta())
	return len(names) > 0 || err != nil && !errors.Is(err, os.ErrNotExist) || isFile(at.FS(), at.Voter())
}

// GroupPlaces returns a group's places in those drives or backups that may have something of it.
func GroupPlaces(places []string, number uint32) (list []string, err error) {
	for _, where := range places {
		at, err := GroupPlace(where, number)
		if err != nil {
			return nil, err
		}
		if !drives.IsURL(where) {
			if names, err := os.ReadDir(at); len(names) == 0 && (err == nil || errors.Is(err, os.ErrNotExist)) {
				continue
			}
		}
		list = append(list, at)
	}
	return list, nil
}

// RecordRestored makes the server of a node's data directory serve a further group whose metadata a command has put
// there. It does nothing if there is none, or if the node is a voter in that group. cfg is the node's.
func RecordRestored(cfg config.Config, number uint32) error {
	ps := partsOf(cfg, slog.New(slog.DiscardHandler))
	if !HasGroup(cfg.Data.Dir, number) || isFile(ps.node.FS, ps.node.Dir.Group(number).Voter()) {
		return nil
	}
	list, err := ps.read()
	if err != nil {
		return err
	}
	return ps.record(number, &groupPart{First: true, Made: true, Restored: true, Found: list[number].Found})
}

// restoredConfig is the configuration of a restored group. It names no drives: the group's metadata has them. The
// group gets the node's password file, as a new one does.
func (ps *groupParts) restoredConfig(number uint32) (config.Config, error) {
	n := ps.node
	if own := n.Dir.Group(number); !isFile(n.FS, own.Password()) {
		password, err := n.Dir.ReadPassword(n.FS)
		if err == nil {
			err = own.WritePassword(n.FS, password)
		}
		if err != nil {
			return config.Config{}, fsapi.Wrap(fsapi.IO, err, "give the group the password")
		}
	}
	return GroupConfig(n.Config, number, n.Config.Cluster.Name, nil)
}

// RestoredGroups serves the restored groups of a server that has no Agent. Safe for concurrent use.
type RestoredGroups struct {
	parts   *groupParts
	numbers []uint32
}

// NewRestoredGroups finds the groups, and gives them their share of memory. Call it before the store is opened.
func NewRestoredGroups(cfg config.Config, log *slog.Logger) *RestoredGroups {
	r := &RestoredGroups{parts: partsOf(cfg, log)}
	list, err := r.parts.read()
	if err != nil {
		log.Error("this server does not know which further groups it has, and serves only the first", "err", err)
	}
	for number, p := range list {
		if p.Restored && !p.Gone {
			r.numbers = append(r.numbers, number)
		}
	}
	if slices.Sort(r.numbers); len(r.numbers) > 0 {
		shareMemory(r.parts.node)
	}
	return r
}

// Start starts a process for each group. Call it when the store is open, which proves the password that they get.
func (r *RestoredGroups) Start() {
	for _, number := range r.numbers {
		r.parts.serve(number)
	}
}

// Stop ends the processes when they have stored everything. A request on again kills them, and so does now.
func (r *RestoredGroups) Stop(again <-chan struct{}, now bool) error { return r.parts.stop(again, now) }
