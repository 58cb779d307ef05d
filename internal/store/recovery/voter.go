package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Voter is the stopped voter of a cluster in whose data directory a restore runs. Its replicated metadata counts as the
// present one. The commit sets its log aside, and the node then starts like any restored server, under its own name.
type Voter interface {
	// Name returns the node's name.
	Name() string
	// Export is raft.Export of the node's log.
	Export(base func(kv.StoreReader) error, apply func(kv.Batch) error) (kv.Position, error)
	// Lead records in restored metadata that the node is the leader.
	Lead(ctx context.Context, m *meta.Store, storeKey []byte) error
}

// exportVoter copies the metadata of r.voter to presentDir.
func (r *rebuild) exportVoter(ctx context.Context) (err error) {
	r.OnClose(func() error { return r.Dir.DropScratchMeta(r.FS) })
	e, err := pebble.Open(r.PebbleOptions(r.presentDir()))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	end, err := r.voter.Export(func(tables kv.StoreReader) error { return copyKeys(ctx, tables, e) }, replayInto(ctx, e))
	if err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "read the metadata of voter %s: %w. Run the command on another voter", r.voter.Name(), err)
	}
	r.voterEnd = end.Stamp
	return e.Sync(ctx)
}

// presentDir returns the directory with the metadata that the commit replaces.
func (r *rebuild) presentDir() string {
	if r.voter != nil {
		return r.Dir.VoterMeta()
	}
	return r.Dir.Meta()
}
