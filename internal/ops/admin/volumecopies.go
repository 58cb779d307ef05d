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

// In an automatic cluster, a volume gets two copies unless its owner has explicitly chosen one. A volume's record
// holds a complete policy, and does not show which values are defaults. Only a single replica is ambiguous, so an
// explicit choice of it is recorded in a separate setting. A policy on the root directory needs no such marker,
// because it overrides the volume's.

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

// withDefaultCopies adds copies to the policy of a new volume that names none: with failover those of the default
// volume, and in an automatic cluster two rather than one.
func (h *Volumes) withDefaultCopies(ctx context.Context, asked string) (string, error) {
	change, err := policy.ParseChange(asked)
	if err != nil {
		return "", err
	}
	p := change.Apply(policy.Policy{})
	if len(p.Copies) > 0 {
		return asked, nil
	}
	if h.failover {
		p = p.Or(h.volumes.DefaultCopies(ctx))
	}
	if tier := singleReplica(p.Or(h.drives.Defaults()).String()); tier != "" && h.nodes.Auto.TwoCopies(tier) {
		p.Copies = []policy.Copy{{Tier: tier, Replicas: 2}}
	}
	if len(p.Copies) == 0 {
		return asked, nil
	}
	return p.String(), nil
}

// RaiseCopies gives a second replica to each volume, of any group, that has a single one by default, if
// leader.Autopilot.TwoCopies says so. A relayout then copies its old data.
func (h *Volumes) RaiseCopies(ctx context.Context) error {
	h.policyMu.Lock()
	h.policyMu.Unlock() //nolint:staticcheck // a volume that is being created with one copy must be in the list
	list, err := h.List(ctx, api.VolumesReq{})
	errs := []error{err}
	for i := range list.Volumes {
		// The policy is empty if the volume's group does not answer.
		if v := &list.Volumes[i]; !v.Deleting && (v.Policy == "" || singleReplica(v.Policy) != "") {
			errs = append(errs, volumes.IgnoreNotExist(h.raiseCopies(ctx, v.Name)))
		}
	}
	return errors.Join(errs...)
}

func (h *Volumes) raiseCopies(ctx context.Context, name string) error {
	h.policyMu.Lock()
	defer h.policyMu.Unlock()
	v, err := h.showVolume(ctx, api.Named{Name: name})
	if err != nil {
		return err
	}
	tier := singleReplica(v.Policy)
	if tier == "" || !h.nodes.Auto.TwoCopies(tier) {
		return nil
	}
	if _, err := h.meta.Setting(ctx, explicitSetting(v.ID)); !errors.Is(err, fsapi.NotExist) {
		return err
	}
	if rec, err := h.buckets.load(ctx, v.ID); err != nil || rec[copiesKey] != nil { // the default volume decides
		return err
	}
	if c := &h.config.Volume; name == c.Name && singleReplica(c.Policy) != "" { // record it, since the next leader's configuration may differ
		return h.noteExplicit(ctx, v.ID, c.Policy)
	}
	_, err = h.changeVolume(ctx, api.VolumeSet{Name: name, Policy: new("copies=" + tier + ":2")})
	chans.Wake(h.buckets.wake)
	return err
}
