package admin

import (
	"context"
	"errors"
	"strconv"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/volumes"
)

// In an automatic cluster, the store keeps two copies unless its owner has explicitly chosen one. A volume's record
// holds a complete policy, and does not show which values are defaults. Only a single replica is ambiguous, so an
// explicit choice of it is recorded in a separate setting, for the volumes without an inheritRecord: the default
// volume, and those of earlier releases. A policy on the root directory needs no such marker, because it overrides
// the volume's.

// explicitSetting names the setting that marks a volume's single replica as an explicit choice. The setting is in
// group 0, whichever group has the volume.
func explicitSetting(id uint32) string {
	return "volume.one-copy." + strconv.FormatUint(uint64(id), 10)
}

// singleReplica returns the tier of a policy, given as text, that has one replica and no other copy; "" for any other.
func singleReplica(text string) (tier string) {
	change, err := policy.ParseChange(text)
	if err != nil {
		return ""
	}
	if c := change.Apply(policy.Policy{}).Copies; len(c) == 1 && c[0].Width() == 1 {
		return c[0].Tier
	}
	return ""
}

// noteExplicit sets the marker of explicitSetting if the requested policy has a single replica.
func (h *Volumes) noteExplicit(ctx context.Context, id uint32, asked string) error {
	if singleReplica(asked) == "" || h.config.Group != 0 {
		return nil
	}
	return h.meta.PutSetting(ctx, explicitSetting(id), []byte("{}"))
}

// RaiseCopies gives the store a second replica if it has a single one by default, and leader.Autopilot.TwoCopies says
// so. The other volumes inherit it, and a relayout then copies the old data.
func (h *Volumes) RaiseCopies(ctx context.Context) error {
	defer chans.Wake(h.inherited.wake)
	c := &h.config.Volume
	return h.inherited.change(ctx, c.Name, func(rec inheritRecord) error {
		if rec != nil && rec[copiesKey] == nil { // it chose its copies before it became the default volume
			return nil
		}
		v, err := h.showVolume(ctx, api.Named{Name: c.Name})
		if err != nil {
			return volumes.IgnoreNotExist(err)
		}
		tier := singleReplica(v.Policy)
		if tier == "" || !h.nodes.Auto.TwoCopies(tier) {
			return nil
		}
		if _, err := h.meta.Setting(ctx, explicitSetting(v.ID)); !errors.Is(err, fsapi.NotExist) {
			return err
		}
		if singleReplica(c.Policy) != "" { // record it, since the next leader's configuration may differ
			return h.noteExplicit(ctx, v.ID, c.Policy)
		}
		_, err = h.changeVolume(ctx, api.VolumeSet{Name: c.Name, Policy: new("copies=" + tier + ":2")})
		return err
	})
}
