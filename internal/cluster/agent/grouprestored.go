package agent

import (
	"errors"
	"log/slog"
	"os"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// After a rebuild or restore, group 0 and each further group are standalone stores without voters, and no leader
// orders the node to run its parts. The restoring command therefore records each part, so that the server starts
// it.

// HasGroup reports whether a data directory holds metadata or voter state of a further group. It also returns
// true if the metadata directory cannot be read.
func HasGroup(dataDir string, number uint32) bool {
	at := datadir.Layout{Path: dataDir}.Group(number)
	names, err := os.ReadDir(at.Meta())
	return len(names) > 0 || err != nil && !errors.Is(err, os.ErrNotExist) || osfs.MayExist(at.FS(), at.Voter())
}

// GroupPlaces returns GroupPlace for each of places, omitting directories that are known to be missing or empty.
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

// RecordRestored makes the node's server start a further group whose metadata was restored into its data
// directory. It does nothing if there is no such metadata, or if the node is a voter in that group. cfg is the
// node's configuration.
func RecordRestored(cfg config.Config, number uint32) error {
	h := NewHost(cfg, slog.New(slog.DiscardHandler), nil)
	if !HasGroup(cfg.Data.Dir, number) {
		return nil
	}
	if _, err := h.node.FS.Stat(h.node.Dir.Group(number).Voter()); !errors.Is(err, os.ErrNotExist) {
		return err // nil for a voter
	}
	return h.record(number, &partRecord{First: true, Made: true, Restored: true, Found: h.records[number].Found})
}
