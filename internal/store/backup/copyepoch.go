package backup

import (
	"context"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/meta"
)

// copyEpoch implements checkpoint.Epochs: it records in the metadata which epoch of the copies on drives began
// last. All leaders share one history, and copy only what a quorum has. So the next leader may append to its
// predecessor's copies, unless that began an epoch on drives that are unreachable now. Only this record
// reveals that.
type copyEpoch struct {
	meta *meta.Store
	term func() uint64
}

var _ checkpoint.Epochs = copyEpoch{}

const copyEpochSetting = "cluster.copies"

// copyEpochRecord is the stored form, in JSON.
type copyEpochRecord struct {
	Epoch uint64 `json:"epoch,string"`
	// Term is that of the leader that began or continued the epoch. A leader of an older release does neither, so
	// its successor's term is higher by more than one.
	Term uint64 `json:"term,string"`
}

func (c copyEpoch) read(ctx context.Context) (r copyEpochRecord, err error) {
	_, err = c.meta.SettingJSON(ctx, copyEpochSetting, "the setting "+copyEpochSetting, &r)
	return r, err
}

func (c copyEpoch) write(ctx context.Context, r copyEpochRecord) error {
	return c.meta.PutSettingJSON(ctx, copyEpochSetting, &r)
}

// Last implements checkpoint.Epochs.
func (c copyEpoch) Last(ctx context.Context) (uint64, error) {
	r, err := c.read(ctx)
	if err != nil || r.Term != c.term() {
		return 0, err
	}
	return r.Epoch, nil
}

// Begin implements checkpoint.Epochs.
func (c copyEpoch) Begin(ctx context.Context, epoch uint64) error {
	return c.write(ctx, copyEpochRecord{Epoch: epoch, Term: c.term()})
}

// ContinueEpoch records that a leader has begun term after was, and so knows the epoch of that one.
func ContinueEpoch(ctx context.Context, m *meta.Store, was, term uint64) error {
	c := copyEpoch{meta: m}
	r, err := c.read(ctx)
	if err != nil || r.Epoch == 0 || r.Term != was {
		return err
	}
	r.Term = term
	return c.write(ctx, r)
}

// RecordedEpoch returns the last epoch that a leader began, in whichever term; 0 if none is recorded.
func RecordedEpoch(ctx context.Context, m *meta.Store) (uint64, error) {
	r, err := copyEpoch{meta: m}.read(ctx)
	return r.Epoch, err
}
