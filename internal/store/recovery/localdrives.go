package recovery

import (
	"context"
	"fmt"

	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// noteLocalDrives warns if metadata that is restored into a bucket has its first drive in the old data directory, which looks
// obsolete afterwards. The restore does not move the data itself: that can take days, and a server does it while it serves.
func (r *rebuild) noteLocalDrives(ctx context.Context, s *staged) error {
	if !r.Config.Engine.Bucket() {
		return nil
	}
	to, err := datadir.Below(r.Config.Engine.URL, datadir.BucketData)
	if err != nil {
		return err
	}
	recs, err := s.meta.Drives(ctx)
	for _, rec := range recs {
		if rec.Name == drives.MainDrive && rec.Kind == drives.KindDir && !drives.WantedState(rec).Leaving() {
			s.Warnings = append(s.Warnings, fmt.Sprintf("only the metadata is in the bucket: keep %s, which has the data of drive %s. "+
				"To move that too, start the server and run: %s", rec.Where, rec.Name, shell.Command("strake drive replace %s %s --wait", rec.Name, to)))
		}
	}
	return err
}
