package agent

import (
	"errors"
	"log/slog"
	"os"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// A further group that was rebuilt or restored is a store without voters, and so is the first. No leader orders its
// part to be served, so the command that restores it records the part, and the server of the data directory starts it.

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
	h := NewHost(cfg, slog.New(slog.DiscardHandler), nil)
	if !HasGroup(cfg.Data.Dir, number) || isFile(h.node.FS, h.node.Dir.Group(number).Voter()) {
		return nil
	}
	return h.record(number, &partRecord{First: true, Made: true, Restored: true, Found: h.records[number].Found})
}
