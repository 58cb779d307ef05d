package recovery

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A rollback takes back the history of the files. It keeps what the present metadata knows about where their bytes are,
// and about who has access.

// clusterSettings begins the names of the settings that describe a cluster.
const clusterSettings = "cluster"

// carriedSettings are the prefixes of the settings that keep their present values, besides accessSettings.
var carriedSettings = []string{
	"kit.", "keys.", // they describe the keyring, which does not go back
	"tls.authority",
	clusterSettings, // members, removed nodes, invitations, terms
	"config.shared", // exports and identity providers, among others
	"drive.",        // bucket keys, generations, removals
	"handed-over/",  // a volume stays read-only once another site has taken it over
	"damaged/",      // parts that must not count as copies
	"age-",          // the age clock, and the corrections of the date that extend locks
	meta.ContentSinceSetting,
	"job/", // such as the evacuation of a drive
}

// isCarried reports whether a setting keeps its present value. Metadata groups go back with the volumes that they hold.
func isCarried(setting string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(setting, prefix) }
	return isAccess(setting) || slices.ContainsFunc(carriedSettings, hasPrefix) && !hasPrefix("cluster.group.")
}

// carrying says what carry copies.
type carrying struct {
	selected func(setting string) bool
	// since is zero, except in an undo. That keeps only the settings and rights that were changed after the last restore.
	since time.Time
	// locations is set if the present metadata knows better where the data is. Otherwise adoption finds what has moved.
	locations bool
}

// carry copies into s what it keeps of r.present.
func (r *rebuild) carry(ctx context.Context, s *staged, what carrying) error {
	undo := !what.since.IsZero() // it is to bring back all files, and the hold has kept their content
	if err := r.keepRoutes(ctx, s, undo || r.withMoved); err != nil {
		return err
	}
	if err := r.keepMovedVolumes(ctx, s); err != nil {
		return err
	}
	s.ownSegments = map[fsapi.SegmentID]bool{}
	if err := s.meta.Segments(ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool { s.ownSegments[u.ID] = true; return true }); err != nil {
		return err
	}
	c := meta.Carry{From: r.present.view, To: s.meta}
	former, err := s.meta.Drives(ctx)
	if err != nil {
		return err
	}
	locked, err := r.regainKeys(ctx, s)
	if err != nil {
		return err
	}
	if err := c.Numbers(ctx); err != nil {
		return err
	}
	if err := c.Settings(ctx, what.selected, undo); err != nil {
		return err
	}
	s.keptAccess = !r.present.truncated
	if err := r.keepSiteRoles(ctx, s); err != nil {
		return err
	}
	if newer := r.lockedOnDrives(ctx, s); newer != nil {
		locked, what.locations = newer, false // the content there may be encrypted with its keys
	}
	if err := putLocked(ctx, s.meta, locked); err != nil {
		return err
	}
	if s.carried = what.locations; s.carried {
		if err := c.Locations(ctx); err != nil {
			return err
		}
	}
	if err := r.reconcileDrives(ctx, s, former); err != nil {
		return err
	}
	if err := c.ForgetRemovedDrives(ctx); err != nil {
		return err
	}
	return carryBucketAccess(ctx, c, what.since)
}

// carryBucketAccess gives the restored S3 buckets the access rules that they got after since.
func carryBucketAccess(ctx context.Context, c meta.Carry, since time.Time) error {
	return c.DirectoryXattrs(ctx, since, map[string]func(restored, present []byte) []byte{
		vfs.BucketPolicyXattr: func(_, present []byte) []byte { return present },
		vfs.BucketXattr:       withPresentAccess,
	})
}

// quarantineShared quarantines the segments that were carried over for the sake of some of their chunks. The others may
// belong to later files, and would pass for dead, because a segment with a record is no orphan (D32).
func (r *rebuild) quarantineShared(ctx context.Context, s *staged) error {
	if s.ownSegments == nil {
		return nil
	}
	var shared []fsapi.SegmentID
	err := s.meta.Segments(ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool {
		if !s.ownSegments[u.ID] && u.LiveBytes < u.Payload {
			shared = append(shared, u.ID)
		}
		return true
	})
	if err != nil {
		return err
	}
	q := meta.Quarantine{Cause: meta.CauseNewer, Since: r.Clock.Now().UTC()}
	if s.rollback {
		q.Cause = meta.CauseRollback
	}
	for _, id := range shared {
		if err := s.meta.PutQuarantine(ctx, id, q); err != nil {
			return err
		}
	}
	return nil
}

// bucketAccessFields are the JSON fields of access.Rules.
var bucketAccessFields = []string{"owner", "grants", "public", "public_set", "ownership", "policy_written"}

// withPresentAccess returns the restored settings of an S3 bucket with its present access rules. The others go back: a
// lifecycle rule may be what has deleted the files.
func withPresentAccess(restored, present []byte) []byte {
	var then, now map[string]json.RawMessage
	if json.Unmarshal(present, &now) != nil || slices.Equal(restored, present) {
		return restored
	}
	if json.Unmarshal(restored, &then) != nil || then == nil {
		then = map[string]json.RawMessage{}
	}
	for _, field := range bucketAccessFields {
		if delete(then, field); now[field] != nil {
			then[field] = now[field]
		}
	}
	merged, _ := json.Marshal(then) // the values were just parsed
	return merged
}

// reconcileDrives deals with the drives that the restored metadata had, former, and that were removed since. One that was
// given up for dead, but is there and has data of restored files, comes back.
func (r *rebuild) reconcileDrives(ctx context.Context, s *staged, former []meta.DriveRecord) error {
	recs, err := s.meta.Drives(ctx)
	if err != nil {
		return err
	}
	for _, rec := range former {
		removed := !slices.ContainsFunc(recs, func(o meta.DriveRecord) bool { return o.ID == rec.ID })
		if !removed || r.visible.byID(rec.ID) == nil {
			continue
		}
		needed, err := holdsLiveData(ctx, s.meta, rec.ID)
		if err != nil {
			return err
		}
		if !needed {
			continue
		}
		if err := s.meta.DeleteSetting(ctx, "drive.removed."+rec.ID.String()); err != nil {
			return err
		}
		recs = append(recs, rec)
	}
	names, tiers := map[string]bool{}, map[string]bool{}
	for i := range recs {
		if names[recs[i].Name] { // its replacement has taken the name
			recs[i].Name += "-" + recs[i].ID.String()
		}
		names[recs[i].Name], tiers[recs[i].Tier] = true, true
	}
	for _, rec := range former {
		if tiers[rec.Tier] {
			continue
		}
		used, err := s.meta.UsesTier(ctx, rec.Tier)
		if err != nil {
			return err
		}
		if tiers[rec.Tier] = true; used {
			s.Warnings = append(s.Warnings, fmt.Sprintf(
				"a restored storage policy asks for copies on tier %s, which has no drives any more: change it with 'strake policy set'", rec.Tier))
		}
	}
	return s.meta.PutDrives(ctx, recs...)
}

func holdsLiveData(ctx context.Context, m *meta.Store, id fsapi.DriveID) (holds bool, err error) {
	err = m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		holds = s.LiveBytes > 0 && isRecordedOn(&s.Segment, id)
		return !holds
	})
	return holds, err
}
