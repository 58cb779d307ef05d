package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
)

const (
	// inheritedPrefix, followed by the original number of a volume, names the setting that holds its
	// inheritRecord. The setting is in group 0, whichever group has the volume.
	inheritedPrefix = "volume.inherits."
	maxInherited    = 8 // values that a record remembers for a key

	copiesKey, scheduleKey = "copies", "schedule"

	// Flags of an inheritRecord. Their entry is the empty value, which every volume has for an unknown key.
	plainKey       = "plain"       // the volume is no S3 bucket, so copies is the only policy key that it can inherit
	unprotectedKey = "unprotected" // it inherits the schedule without api.Schedule.Protected
)

// inheritRecord has an entry for each policy key that a volume inherits from the default volume. The entry lists
// the values recently sent to the volume, newest last. A value is recorded before it is sent, so an inheriting
// volume has one of them even if a request was lost or its group was restored from a backup. Any other value was
// set on the volume itself, for example through a leader of an earlier release, and is not overwritten.
type inheritRecord map[string][]string

// rules are a volume's storage policy and snapshot schedule as text, by key. A missing key has the value "".
type rules map[string]string

func rulesOf(policyText string, s api.Schedule) rules {
	r := rules{}
	for pair := range strings.FieldsSeq(policyText) {
		key, value, _ := strings.Cut(pair, "=")
		r[key] = value
	}
	if s.Hourly+s.Daily+s.Weekly+s.Monthly > 0 {
		r[scheduleKey] = fmt.Sprint(s.Hourly, s.Daily, s.Weekly, s.Monthly, s.Protected, s.GivesWay)
	}
	return r
}

// copies returns the copies in r, or nil if they cannot be parsed.
func (r rules) copies() []policy.Copy {
	p, _ := policy.Parse("copies=" + r[copiesKey])
	return p.Copies
}

// covers reports whether the copies of r are at least as safe as those of other.
func (r rules) covers(other rules) bool {
	have, want := r.copies(), other.copies()
	return len(have) > 0 && len(want) > 0 && fsapi.Covers(have, want)
}

// protection is the storage policy at the root of the default volume, and its snapshot schedule. They are the store's.
type protection struct {
	policy   string
	schedule api.Schedule
}

// forVolume returns what a volume with the record rec should have of p.
func (p protection) forVolume(rec inheritRecord) (rules, api.Schedule) {
	p.schedule.Protected = p.schedule.Protected && rec[unprotectedKey] == nil
	return rulesOf(p.policy, p.schedule), p.schedule
}

// inheritance propagates the store's protection to the other volumes of all groups: the copies and the snapshot schedule
// to each, and the whole storage policy to those of S3 buckets, which stand for top-level directories. It writes the
// policy in the volume's record, so a policy on the root directory takes precedence. Safe for concurrent use.
type inheritance struct {
	admin     *Volumes
	snapshots *snapshotAdmin
	groups    *group.Groups
	self      *client.Client // this server, which passes requests on to the group of their volume

	locks   keymutex.Mutex            // keyed by setting name, to change a volume with its record; key "" covers a pass and is taken first
	done    atomic.Pointer[passInput] // of the last pass that reached all volumes; nil if a pass is due
	failure atomic.Pointer[error]     // of the last pass; nil: none
	wake    chan struct{}             // of Buckets.Run
}

// passInput changes when a pass is due.
type passInput struct {
	protection
	newest fsapi.VolumeID // of this group: a site replica is made without a record
}

func (h *inheritance) setting(id uint32) string {
	return fmt.Sprint(inheritedPrefix, h.admin.volumes.Numbers.Original(fsapi.VolumeID(id)))
}

// load returns nil for a volume without a record.
func (h *inheritance) load(ctx context.Context, id uint32) (rec inheritRecord, err error) {
	_, err = h.admin.meta.SettingJSON(ctx, h.setting(id), "the inherited policy of a volume", &rec)
	return rec, err
}

// defaults returns the store's protection.
func (h *inheritance) defaults(ctx context.Context) (protection, error) {
	v, err := h.admin.volumes.Get("")
	if err != nil {
		return protection{}, err
	}
	_, effective, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
	stored, serr := h.admin.volumes.Schedule(ctx, v.ID)
	return protection{effective.String(), volumes.ScheduleOf(v, stored)}, cmp.Or(err, serr)
}

// sync brings all volumes up to date. It asks no group if the default volume is unchanged since its last success.
func (h *inheritance) sync(ctx context.Context) error {
	unlock, err := h.locks.LockContext(ctx, "")
	if err != nil {
		return err
	}
	defer unlock()
	local := h.admin.volumes.All()
	if len(local) == 0 || h.admin.drives.Guard.ReadOnly() || len(local) == 1 && h.admin.routes.Empty() && !h.hasRecords(ctx) {
		return nil
	}
	store, err := h.defaults(ctx)
	in := passInput{store, local[len(local)-1].ID}
	if done := h.done.Load(); err != nil || done != nil && *done == in {
		return volumes.IgnoreNotExist(err) // volume.name may name no volume
	}
	h.done.Store(&in) // before the pass, which resets it if a volume is moving or unreachable
	if err := h.pass(rest.AsServer(ctx), store); err != nil {
		h.done.Store(nil)
		h.failure.Store(&err)
		return err
	}
	h.failure.Store(nil)
	return nil
}

func (h *inheritance) hasRecords(ctx context.Context) (found bool) {
	err := h.admin.meta.Settings(ctx, inheritedPrefix, func(string, []byte) bool { found = true; return false })
	return found || err != nil
}

// pass updates each volume that it can. Its error names the others.
func (h *inheritance) pass(ctx context.Context, store protection) error {
	list, err := h.admin.List(ctx, api.VolumesReq{Buckets: true})
	if err != nil {
		return err
	}
	schedules, groupErrs := h.schedules(ctx)
	var behind []string
	for i := range list.Volumes {
		v := &list.Volumes[i]
		if v.Deleting || v.Name == h.admin.config.Volume.Name || strings.HasPrefix(v.Name, route.NewBucketPrefix) {
			continue
		}
		rec, failed := h.load(ctx, v.ID)
		switch {
		case failed != nil:
		case v.Error != "" || groupErrs[v.Group] != nil:
			h.done.Store(nil)
			if want, _ := store.forVolume(rec); rec.lacks(want) || len(rec) > 0 && h.failure.Load() != nil {
				failed = cmp.Or(groupErrs[v.Group], errors.New(v.Error))
			}
		default:
			if rec == nil {
				h.admin.names.Lock(v.Name)() // a volume that is being created gets its record from begin
			}
			failed = h.update(ctx, v, rulesOf(v.Policy, schedules[route.RemoteName{Group: v.Group, Name: cmp.Or(v.NameInGroup, v.Name)}]))
			if v.Moving != nil || h.admin.moves.Refuse(v.Name) != nil { // the target may have copied the earlier rules
				h.done.Store(nil)
			}
		}
		if failed != nil && h.admin.volumes.NameOf(fsapi.VolumeID(v.ID)) != "" { // else it was deleted meanwhile
			behind, err = append(behind, v.Name), cmp.Or(err, failed)
		}
	}
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, someNames(behind))
	}
	return h.prune(ctx)
}

// lacks reports whether an inherited key has not been sent its value in want yet.
func (rec inheritRecord) lacks(want rules) bool {
	for key, sent := range rec {
		if slices.Index(sent, want[key]) != len(sent)-1 {
			return true
		}
	}
	return false
}

// schedules returns the schedules of all volumes, and an error for each group that did not reply.
func (h *inheritance) schedules(ctx context.Context) (map[route.RemoteName]api.Schedule, map[uint32]error) {
	all, groupErrs := map[route.RemoteName]api.Schedule{}, map[uint32]error{}
	for _, v := range h.admin.volumes.All() {
		s, err := h.admin.volumes.Schedule(ctx, v.ID)
		all[route.RemoteName{Name: v.Name()}], groupErrs[0] = volumes.ScheduleOf(v, s), cmp.Or(groupErrs[0], err)
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	for _, a := range route.CallEach(ctx, h.admin.routes, apiv1.ListSchedules, api.Empty{}) {
		for _, s := range a.Value.Schedules {
			all[route.RemoteName{Group: a.Group, Name: s.Volume}] = s
		}
		groupErrs[a.Group] = a.Err
	}
	return all, groupErrs
}

// prune deletes the records of deleted volumes.
func (h *inheritance) prune(ctx context.Context) error {
	gone := map[string][]byte{}
	err := h.admin.meta.Settings(ctx, inheritedPrefix, func(name string, _ []byte) bool {
		if id, _ := strconv.ParseUint(name[len(inheritedPrefix):], 10, 32); h.admin.volumes.NameOf(fsapi.VolumeID(id)) == "" {
			gone[name] = nil
		}
		return true
	})
	if err != nil || len(gone) == 0 {
		return err
	}
	return h.admin.meta.ChangeSettings(ctx, gone)
}

// update sends the default volume's values of the inherited keys to a volume. has holds the volume's
// current rules.
func (h *inheritance) update(ctx context.Context, v *api.Volume, has rules) error {
	defer h.locks.Lock(h.setting(v.ID))()
	store, err := h.defaults(ctx)
	rec, lerr := h.load(ctx, v.ID)
	if err != nil || lerr != nil {
		return cmp.Or(err, lerr)
	}
	was := maps.Clone(rec)
	if rec == nil {
		if rec, err = h.firstRecord(ctx, v, has, store); err != nil {
			return err
		}
	}
	want, s := store.forVolume(rec)
	var pairs []string
	var reschedule bool
	for key, sent := range rec {
		if !slices.Contains(sent, has[key]) && has[key] != want[key] {
			continue // the value was set on the volume itself
		}
		// Move the current and the new value to the end, so that trimming keeps both.
		sent = append(slices.DeleteFunc(slices.Clone(sent), func(old string) bool { return old == has[key] || old == want[key] }), has[key], want[key])
		rec[key] = slices.Compact(sent[max(0, len(sent)-maxInherited):])
		if key == scheduleKey {
			reschedule = has[key] != want[key]
		} else if has[key] != want[key] {
			pairs = append(pairs, key+"="+cmp.Or(want[key], policy.Inherit))
		}
	}
	if was == nil || !maps.EqualFunc(was, rec, slices.Equal) { // record before sending: see inheritRecord
		if err := h.admin.meta.PutSettingJSON(ctx, h.setting(v.ID), rec); err != nil {
			return err
		}
	}
	name := h.admin.volumes.NameOf(fsapi.VolumeID(v.ID)) // another bucket may have v.Name by now
	if name != "" && len(pairs) > 0 {
		_, err = h.admin.changeVolume(ctx, api.VolumeSet{Name: name, Policy: new(strings.Join(pairs, " "))})
	}
	if name != "" && reschedule {
		err = errors.Join(err, h.setSchedule(ctx, name, s))
	}
	return err
}

func (h *inheritance) setSchedule(ctx context.Context, volume string, s api.Schedule) (err error) {
	req := api.ScheduleSet{
		Volume: volume, Hourly: &s.Hourly, Daily: &s.Daily, Weekly: &s.Weekly, Monthly: &s.Monthly,
		Protected: &s.Protected, GivesWay: &s.GivesWay,
	}
	if r, routed := h.admin.routes.RouteByName(volume); routed {
		ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
		defer cancel()
		req.Volume = r.RemoteName
		_, err = client.Invoke(ctx, h.admin.routes.Client(r.Group), apiv1.SetSchedule, req)
	} else {
		_, err = h.admin.volumes.SetSchedule(ctx, req)
	}
	return err
}

// change calls do, a user's change of a volume, with the volume's record locked, and then stores the record as do
// has modified it. rec is nil for the default volume, and for one that no pass has reached yet.
func (h *inheritance) change(ctx context.Context, volume string, do func(rec inheritRecord) error) error {
	id, err := h.admin.volumes.Number(volume)
	if err != nil {
		return do(nil) // do reports the missing volume
	}
	defer h.locks.Lock(h.setting(uint32(id)))()
	rec, err := h.load(ctx, uint32(id))
	if err == nil {
		err = do(rec)
	}
	if err != nil || rec == nil {
		return err
	}
	return h.admin.meta.PutSettingJSON(context.WithoutCancel(ctx), h.setting(uint32(id)), rec)
}

// ownSchedule runs set and stops the volume from inheriting its schedule, even if the two schedules are equal.
func (h *inheritance) ownSchedule(ctx context.Context, volume string, set func() error) error {
	return h.change(ctx, volume, func(rec inheritRecord) error {
		delete(rec, scheduleKey)
		return set()
	})
}

// changeSchedule is 'strake snapshot schedule set' for a volume of this group.
func (h *inheritance) changeSchedule(ctx context.Context, req api.ScheduleSet) (s api.Schedule, err error) {
	err = h.ownSchedule(ctx, req.Volume, func() error {
		s, err = h.snapshots.setSchedule(ctx, req, h.alsoFollowers(ctx, req.Volume))
		return err
	})
	if err == nil {
		s.Warning = h.propagate(ctx, req.Volume)
	}
	return s, err
}

// ownPolicy updates rec for a change of a volume's policy: keys that are set stop being inherited, and keys that
// are reset are inherited again. It returns the change with the default volume's values filled in for the reset
// keys.
func (h *inheritance) ownPolicy(ctx context.Context, rec inheritRecord, text string) (string, error) {
	change, err := policy.ParseChange(text)
	if err != nil || rec == nil || strings.TrimSpace(text) == "" {
		return text, err
	}
	store, err := h.defaults(ctx)
	want, _ := store.forVolume(rec)
	set := rulesOf(change.Apply(policy.Policy{}).String(), api.Schedule{})
	left := rulesOf(change.Apply(policy.Default()).String(), api.Schedule{}) // lacks the keys that the change resets
	var pairs []string
	for _, key := range policy.Keys() {
		if set[key] != "" {
			delete(rec, key)
			pairs = append(pairs, key+"="+set[key])
		} else if left[key] == "" && rec[plainKey] != nil && key != copiesKey {
			pairs = append(pairs, key+"="+policy.Inherit)
		} else if left[key] == "" {
			rec[key] = []string{want[key]}
			pairs = append(pairs, key+"="+cmp.Or(want[key], policy.Inherit))
		}
	}
	return strings.Join(pairs, " "), err
}

const behindText = "these volumes do not have the default volume's storage policy and snapshot schedule yet: "

// propagate updates the other volumes after a command has changed the default one, and does nothing after a change of
// another. It returns a warning about the volumes that it could not update, which Buckets.Run retries.
func (h *inheritance) propagate(ctx context.Context, volume string) (note string) {
	if !h.isDefault(volume) {
		return ""
	}
	defer chans.Wake(h.wake)
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if err := h.sync(ctx); err != nil && !rest.VolumeLimited(ctx) {
		return "Strake keeps trying, but " + behindText + problem.OneLine(err)
	}
	return ""
}

func (h *inheritance) isDefault(volume string) bool {
	return h.admin.config.Group == 0 && (volume == "" || volume == h.admin.config.Volume.Name)
}

// alsoFollowers returns a phrase that extends a warning about the default volume to the volumes that inherit from
// it, or "" if there are none.
func (h *inheritance) alsoFollowers(ctx context.Context, volume string) string {
	if h.isDefault(volume) && len(h.admin.volumes.Entries()) > 1 && h.hasRecords(ctx) {
		return " and in the volumes that inherit this from the default volume"
	}
	return ""
}

// leftOut names the volumes, visible to the caller, that a change of key on the default volume does not cover.
// served reports whether a volume is covered, by inheritance or by its own settings.
func (h *inheritance) leftOut(ctx context.Context, key string, served func(v *api.Volume, inherits bool) bool) (string, error) {
	if h.failure.Load() == nil { // otherwise a pass would only wait for a group again
		h.propagate(ctx, "") // gives every volume its record
	}
	list, err := h.admin.List(ctx, api.VolumesReq{})
	var names []string
	for i := range list.Volumes {
		v := &list.Volumes[i]
		rec, failed := h.load(ctx, v.ID)
		inherits := rec[key] != nil && (key == scheduleKey || v.Error != "" || slices.Contains(rec[key], rulesOf(v.Policy, api.Schedule{})[key]))
		if err = cmp.Or(err, failed); !v.Deleting && !h.isDefault(v.Name) && !strings.HasPrefix(v.Name, deletedPrefix) && !served(v, inherits) {
			names = append(names, v.Name)
		}
	}
	return someNames(names), err
}

// withoutCopies returns a sentence that names the volumes that lack some of the copies when the default volume has
// them; "" if none does.
func (h *inheritance) withoutCopies(ctx context.Context, copies string) (string, error) {
	names, err := h.leftOut(ctx, copiesKey, func(v *api.Volume, inherits bool) bool {
		if v.Error != "" {
			return inherits
		}
		root, err := client.Invoke(ctx, h.self, apiv1.ShowPolicy, api.PathReq{Volume: v.Name, Path: "/"})
		return err == nil && (inherits && !strings.Contains(root.Explicit, "copies=") || rulesOf(root.Effective, api.Schedule{}).covers(rules{copiesKey: copies}))
	})
	if names == "" {
		return "", err
	}
	return fmt.Sprintf("These volumes are left out, and keep their own copies: %s. 'strake policy set / copies=%s --volume NAME' includes one.",
		names, copies), err
}

// withoutSchedule returns a sentence that names the volumes which neither have nor inherit a snapshot schedule,
// or "".
func (h *inheritance) withoutSchedule(ctx context.Context) (string, error) {
	all, serr := h.snapshots.listSchedules(ctx, api.Empty{})
	names, err := h.leftOut(ctx, scheduleKey, func(v *api.Volume, inherits bool) bool {
		return inherits || slices.ContainsFunc(all.Schedules, func(s api.Schedule) bool { return s.Volume == v.Name })
	})
	if names == "" || serr != nil {
		return "", cmp.Or(err, serr)
	}
	return "These volumes are left out, and have no scheduled snapshots: " + names +
		". 'strake snapshot schedule set --inherit --volume NAME' includes one.", err
}

// someNames lists the first names, and counts the others.
func someNames(names []string) string {
	const shown = 20
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}
