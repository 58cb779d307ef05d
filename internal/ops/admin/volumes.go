package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/chunker"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/move"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// Volumes creates, changes, lists and deletes volumes, in whichever metadata group they are.
type Volumes struct {
	config    *config.Config
	keys      *keyring.Keyring
	meta      *meta.Store
	drives    *drives.Table
	upkeep    *upkeep.Upkeep
	volumes   *volumes.Table
	routes    *route.Table
	moves     *move.Mover
	devices   *Devices
	inherited *inheritance
	nodes     *leader.Nodes
	failover  bool

	names keymutex.Mutex // held while a volume is created or deleted, when its name is taken but it is not usable
}

// List describes the volumes of all groups that the caller in ctx may see.
func (h *Volumes) List(ctx context.Context, req api.VolumesReq) (api.Volumes, error) {
	out := api.Volumes{Volumes: []api.Volume{}}
	recs, err := h.meta.Volumes(ctx)
	if err != nil {
		return out, err
	}
	for _, rec := range recs {
		moved := rec.Deleting && h.volumes.NameOf(rec.ID) != ""
		if moved || h.moves.Incoming(rec.Name) || rest.CheckVolume(ctx, rec.Name) != nil {
			continue
		}
		v := api.Volume{ID: uint32(rec.ID), Name: rec.Name, Created: rec.Created, Encrypted: rec.Encrypted, Deleting: rec.Deleting}
		if !req.Brief {
			if v, err = h.describeVolume(ctx, rec); err != nil {
				return out, err
			}
		}
		if req.Free {
			v.Space = h.space(ctx, rec.Name)
		}
		if req.Buckets {
			v.BucketSettings = h.volumes.BucketSettings(ctx, rec.ID)
		}
		out.Volumes = append(out.Volumes, v)
	}
	out.Volumes = append(out.Volumes, h.routes.List(ctx, req, func(volume string) error { return rest.CheckVolume(ctx, volume) })...)
	for i := range out.Volumes {
		out.Volumes[i].Moving = h.moves.Status(fsapi.VolumeID(out.Volumes[i].ID))
	}
	return out, nil
}

func (h *Volumes) describeVolume(ctx context.Context, rec meta.Volume) (api.Volume, error) {
	v := api.Volume{
		ID: uint32(rec.ID), Name: rec.Name, Created: rec.Created, Encrypted: rec.Encrypted, Policy: rec.Policy.String(),
		QuotaBytes: rec.Quota.Bytes, QuotaInodes: rec.Quota.Inodes, Deleting: rec.Deleting,
	}
	version, cipher, err := h.keys.Current(rec.ID)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return v, err
	}
	v.Cipher, v.KeyVersion = cipher.String(), uint32(version)
	if hash, err := h.keys.Hash(rec.ID); err == nil {
		v.Hash, v.Chunker = hash.String(), chunker.FastCDC.String()
	}
	if rec.Deleting {
		return v, nil
	}
	err = h.meta.View(ctx, rec.ID, func(tx *meta.Tx) error {
		// Omit an unreadable normalization: status lists the volumes, and must work on damaged metadata.
		if form, err := tx.Xattr(fsapi.RootIno, vfs.NormalizationXattr); err == nil {
			v.Normalization = string(form)
		} else if errors.Is(err, fsapi.NoAttr) {
			v.Normalization = string(vfs.NormalizeNone)
		}
		u, err := tx.Usage(fsapi.RootIno)
		v.Bytes, v.Inodes = u.Bytes, u.Inodes
		return err
	})
	return v, err
}

func (h *Volumes) showVolume(ctx context.Context, req api.Named) (v api.Volume, err error) {
	if err := rest.CheckVolume(ctx, req.Name); err != nil {
		return v, err
	}
	if l := h.routes.Named(req.Name); l != nil {
		v, err = h.routes.Show(ctx, l)
	} else {
		var rec meta.Volume
		if rec, err = h.volumes.Record(ctx, req.Name); err == nil {
			v, err = h.describeVolume(ctx, rec)
		}
	}
	v.Moving, v.ShadowedInS3 = h.moves.Status(fsapi.VolumeID(v.ID)), h.volumes.Hidden(ctx, v.Name)
	return v, err
}

func (h *Volumes) createVolume(ctx context.Context, req api.VolumeCreate) (api.Volume, error) {
	if req.QuotaBytes < 0 || req.QuotaInodes < 0 {
		return api.Volume{}, fsapi.Errorf(fsapi.Invalid, "a quota is not negative; 0 is none")
	}
	form, err := vfs.ParseNormalization(cmp.Or(req.Normalization, string(vfs.NormalizeNone)))
	if err != nil {
		return api.Volume{}, err
	}
	defer h.names.Lock(req.Name)()
	change, err := policy.ParseChange(req.Policy)
	if err != nil {
		return api.Volume{}, fsapi.InField("policy", err)
	}
	group, err := h.routes.Choose(ctx, req.Group)
	if err != nil {
		return api.Volume{}, err
	}
	create := func(policyText string) error {
		if req.Policy = policyText; group != 0 {
			return h.routes.Create(ctx, group, withConfigured(req, &h.config.Volume))
		}
		return h.volumes.Create(ctx, req.Name, req.Cipher, req.Hash, req.Policy, meta.Quota{Bytes: req.QuotaBytes, Inodes: req.QuotaInodes})
	}
	own := change.Apply(policy.Policy{})
	if err := rest.Confirm(ctx, stayingDrives(h.drives).tooWide(own.Copies)...); err != nil {
		return api.Volume{}, err
	}
	whole := own.Or(h.volumes.DefaultCopies(ctx))
	if err = create(whole.String()); group != 0 && len(own.Copies) == 0 && errors.Is(err, fsapi.Invalid) {
		err = create(own.String()) // the group may lack a drive for the store's copies, which status then reports
	}
	if err == nil && group == 0 && form != vfs.NormalizeNone {
		err = h.setNormalization(ctx, req.Name, string(form))
	}
	if err != nil {
		return api.Volume{}, err
	}
	v, err := h.showVolume(ctx, api.Named{Name: req.Name})
	if err != nil {
		return v, err
	}
	v.Warning, err = h.inherited.begin(ctx, &v, own, whole)
	return v, err
}

// withConfigured fills in the cipher and hash that this server is configured for, since another group's leader has its
// own configuration. An automatic choice is left to that leader.
func withConfigured(req api.VolumeCreate, c *config.Volume) api.VolumeCreate {
	if c.Cipher != config.AutoCipher {
		req.Cipher = cmp.Or(req.Cipher, c.Cipher)
	}
	if c.Hash != chunkid.Auto {
		req.Hash = cmp.Or(req.Hash, c.Hash)
	}
	return req
}

func (h *Volumes) setNormalization(ctx context.Context, volume, text string) error {
	form, err := vfs.ParseNormalization(text)
	if err != nil {
		return err
	}
	fs, _, err := h.volumes.Volume(volume)
	if err != nil {
		return err
	}
	if err := form.Set(ctx, fs); err != nil {
		return err
	}
	return h.meta.Sync(ctx)
}

// Set changes a volume's name, storage policy, quota or normalization. New copies start a relayout.
func (h *Volumes) Set(ctx context.Context, req api.VolumeSet) (v api.Volume, err error) {
	err = h.inherited.change(ctx, req.Name, func(rec inheritRecord) (err error) {
		if req.Policy != nil {
			text, err := h.inherited.ownPolicy(ctx, rec, *req.Policy)
			if err != nil {
				return err
			}
			req.Policy = &text
		}
		if v, err = h.changeVolume(ctx, req); err != nil || req.Policy == nil || rec != nil {
			return err
		}
		return h.noteExplicit(ctx, v.ID, *req.Policy)
	})
	if err == nil && req.Policy != nil {
		v.Warning = problem.Lines(v.Warning, h.inherited.propagate(ctx, v.Name))
	}
	v.ShadowedInS3 = err == nil && h.volumes.Hidden(ctx, v.Name)
	return v, err
}

func (h *Volumes) changeVolume(ctx context.Context, req api.VolumeSet) (api.Volume, error) {
	if req.Rename != nil && *req.Rename != req.Name {
		if err := h.moves.Refuse(req.Name); err != nil {
			return api.Volume{}, err
		}
	}
	if l := h.routes.Named(req.Name); l != nil {
		if rest.Asks(ctx) {
			ctx = client.AskFirst(ctx)
		}
		return h.routes.Set(ctx, l, req)
	}
	rec, err := h.volumes.Record(ctx, req.Name)
	if err != nil {
		return api.Volume{}, err
	}
	copies := rec.Policy.Copies
	if req.Policy != nil && strings.TrimSpace(*req.Policy) != "" {
		change, err := policy.ParseChange(*req.Policy)
		if err != nil {
			return api.Volume{}, err
		}
		next := change.Apply(rec.Policy).Or(policy.Default())
		if err := h.drives.CheckPolicy(change.Requirements(next, next), next); err != nil {
			return api.Volume{}, err
		}
		if err := h.confirmVolume(ctx, &rec, next); err != nil {
			return api.Volume{}, err
		}
		rec.Policy = next
	}
	if req.QuotaBytes != nil {
		rec.Quota.Bytes = *req.QuotaBytes
	}
	if req.QuotaInodes != nil {
		rec.Quota.Inodes = *req.QuotaInodes
	}
	from := rec.Name
	if req.Rename != nil {
		if from == h.config.Volume.Name {
			return api.Volume{}, fsapi.Errorf(fsapi.Invalid, "%s is the default volume: change volume.name in the configuration first", from)
		}
		rec.Name = *req.Rename
	}
	if req.Normalization != nil {
		if err := h.setNormalization(ctx, from, *req.Normalization); err != nil {
			return api.Volume{}, err
		}
	}
	if v := h.volumes.ByID(rec.ID); v != nil {
		resume, err := v.Local.SuspendLeases(ctx)
		if err != nil {
			return api.Volume{}, err
		}
		defer resume()
	}
	if err := h.meta.SetVolume(ctx, rec); err != nil {
		return api.Volume{}, err
	}
	if rec.Name != from {
		h.volumes.Rename(from, rec.Name)
	}
	if v := h.volumes.ByID(rec.ID); v != nil {
		v.Local.VolumeChanged()
	}
	if err := h.meta.Sync(ctx); err != nil {
		return api.Volume{}, err
	}
	if !slices.Equal(copies, rec.Policy.Copies) {
		if _, err := h.upkeep.Relayout(ctx, rec.ID, fsapi.RootIno); err != nil {
			return api.Volume{}, err
		}
	}
	return h.describeVolume(ctx, rec)
}

func (h *Volumes) deleteVolume(ctx context.Context, req api.VolumeDelete, refuseMounted func(context.Context, string) error) (api.Empty, error) {
	switch {
	case req.Confirm != req.Name || req.Name == "":
		return api.Empty{}, fsapi.Errorf(fsapi.Invalid, "confirm must repeat the volume's name, %q", req.Name)
	case req.Name == h.config.Volume.Name:
		return api.Empty{}, fsapi.Errorf(fsapi.Invalid, "%s is the default volume and cannot be deleted; "+
			"'strake rm -r' removes what is in it, and volume.name in the configuration makes another one the default", req.Name)
	}
	defer h.names.Lock(req.Name)()
	if err := h.moves.Refuse(req.Name); err != nil {
		return api.Empty{}, err
	}
	if err := refuseMounted(ctx, req.Name); err != nil {
		return api.Empty{}, err
	}
	if err := h.devices.RefuseAttached(ctx, req.Name); err != nil {
		return api.Empty{}, err
	}
	if l := h.routes.Named(req.Name); l != nil {
		return api.Empty{}, h.routes.Delete(ctx, l)
	}
	return api.Empty{}, h.volumes.Delete(ctx, req.Name)
}

// space returns what df shows of a volume, or nil if that is not known.
func (h *Volumes) space(ctx context.Context, name string) *api.VolumeSpace {
	v, err := h.volumes.Get(name)
	if err != nil {
		return nil
	}
	st, err := v.Local.Statfs(ctx, fsapi.RootIno)
	if err != nil {
		return nil
	}
	return &api.VolumeSpace{Used: st.Used, Free: st.Avail}
}
