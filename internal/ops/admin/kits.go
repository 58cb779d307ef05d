package admin

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
	"github.com/strakefs/strake/internal/store/survival"
)

// Kits issues and revokes recovery kits, and tracks whether an up-to-date one has been saved. A kit is a document
// with the locations of the drives, the keys of the buckets, and a recovery key that wraps the master key.
//
// The server never stores a recovery key. If it were in the metadata, anyone who once had the store key could
// read it, and open all later keyrings.
type Kits struct {
	// Policies lists the copies that the volumes ask for. Set it before the first call.
	Policies func(context.Context) ([]survival.Policy, error)

	node     *datadir.Node
	meta     *meta.Store
	drives   *drives.Table
	nodes    *leader.Nodes
	keys     *keyAdmin
	metadata *Metadata
	changeMu sync.Mutex // held while a kit is made or revoked
}

// Bounds of kits.
const (
	maxKits    = 5  // valid kits; the keyring has space for 16 wrappings
	maxKitDirs = 12 // local drive paths listed in a kit; a recovery finds the others by their identity records
)

// kitSetting is the prefix of the settings that hold a kitRecord. The kit's id follows.
const kitSetting = "kit."

// kitRecord describes the content of a kit, so that an outdated kit can be detected. It is stored as JSON. Only
// the keyring determines whether a kit is valid.
type kitRecord struct {
	Form  int        `json:"form"` // format version, always 1
	Saved *time.Time `json:"saved,omitempty"`
	// Places maps each path or URL in the kit to a digest of the kit's keys for it, or to "" if it has none.
	Places map[string]string `json:"places"`
	Groups []uint32          `json:"groups,omitempty"` // groups whose separate keyrings a release before 0.23.0 wrapped with this kit
}

func (h *Kits) endpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ListKits, admin, h.show),
		rest.JSON(apiv1.CreateKit, admin, h.create),
		rest.JSON(apiv1.MarkKitSaved, admin, h.saved),
		rest.JSON(apiv1.RevokeKit, admin, h.revoke),
		rest.JSON(apiv1.SetKitKey, admin, h.setKey),
	}
}

// kitPlace is the location of a drive or of the metadata engine, as listed in a kit.
type kitPlace struct {
	kit.Place
	engine bool
	remote bool // a bucket, NAS or engine, which a recovery cannot find by scanning local disks
	stored bool // its keys are in the metadata, and not in the server's environment
}

// places returns the engine and the drives, with all keys that the server has for them.
func (h *Kits) places() (list []kitPlace) {
	if e := &h.node.Config.Engine; e.Shared() {
		list = append(list, kitPlace{Place: kit.Place{Where: config.WithSDKEndpoint(os.Getenv, e.URL), Keys: kit.KeysIn(os.Getenv, e.URL)}, engine: true, remote: true})
	}
	for _, d := range h.drives.List() {
		p := kitPlace{Place: kit.Place{Name: d.Name, Where: d.Where}, remote: d.Kind == drives.KindBucket || d.Share != ""}
		switch {
		case drives.WantedState(d.DriveRecord).Leaving() && (!d.Readable || !p.remote):
			continue
		case d.Kind == drives.KindNode:
			_, p.Where, _ = drives.SplitNodePath(d.Where)
		case d.Kind == drives.KindBucket:
			p.Where, p.Keys = config.WithSDKEndpoint(os.Getenv, d.Where), kit.KeysIn(os.Getenv, d.Where)
			if keys, _ := h.drives.StoredKeys(d.DriveRecord); keys != nil { // the drive's own status reports unreadable keys
				p.Where, p.Keys, p.stored = d.Where, *keys, true
			}
		}
		list = append(list, p)
	}
	return list
}

// digest returns an HMAC of bucket keys, which detects a change without revealing them.
func (h *Kits) digest(keys api.BucketKeys) string {
	if keys.SecretKey == "" {
		return ""
	}
	m := hmac.New(sha256.New, h.node.Keys.StoreKey())
	m.Write([]byte("strake kit keys v1\x00" + keys.AccessKey + "\x00" + keys.SecretKey))
	return hex.EncodeToString(m.Sum(nil)[:8])
}

// outdatedReason returns why a kit no longer suffices for a recovery, or "" if it is up to date.
func (h *Kits) outdatedReason(rec *kitRecord, places []kitPlace, groups []uint32) string {
	for _, p := range places {
		what := "drive " + p.Name
		if p.engine {
			what = "the place of the metadata"
		}
		switch had, named := rec.Places[p.Where]; {
		case !p.remote:
		case !named:
			return "it does not know " + what
		case had != h.digest(p.Keys) && (p.stored || had != "" && p.Keys.SecretKey != ""):
			return "the keys of " + what + " have changed"
		}
	}
	for _, number := range groups {
		if !slices.Contains(rec.Groups, number) {
			return fmt.Sprintf("it does not open metadata group %d", number)
		}
	}
	return ""
}

// valid returns the kits that open the keyring, the oldest first.
func (h *Kits) valid() []api.KitInfo {
	list := []api.KitInfo{}
	for _, w := range h.node.Keys.Wrappings() {
		if id := w.RecoveryID(); id != "" {
			list = append(list, api.KitInfo{ID: id, Created: w.Created})
		}
	}
	return list
}

func (h *Kits) isValid(id string) bool {
	return slices.ContainsFunc(h.valid(), func(k api.KitInfo) bool { return k.ID == id })
}

func (h *Kits) record(ctx context.Context, id string) (rec kitRecord, err error) {
	_, err = h.meta.SettingJSON(ctx, kitSetting+id, "the record of a recovery kit", &rec)
	return rec, err
}

// list returns the valid kits, oldest first, with whether each is saved and up to date.
func (h *Kits) list(ctx context.Context) ([]api.KitInfo, error) {
	list := h.valid()
	if len(list) == 0 {
		return list, nil
	}
	places := h.places()
	groups, _, err := h.keys.routes.Groups(ctx)
	if err != nil {
		return nil, err
	}
	m, _ := h.keys.master.host.Map()
	groups = slices.DeleteFunc(groups, func(number uint32) bool { return m.Group(number).Founder != 0 || h.keys.master.opens(ctx, number) })
	for i := range list {
		rec, err := h.record(ctx, list[i].ID)
		if err != nil {
			return nil, err
		}
		list[i].Saved, list[i].Lacks = rec.Saved, h.outdatedReason(&rec, places, groups)
	}
	return list, nil
}

// remind returns the reminder for a list of kits. One kit that is both saved and up to date satisfies it.
func remind(list []api.KitInfo) api.KitReminder {
	out := api.KitReminder{State: api.KitNone, Reminder: "No recovery kit is saved. Run 'strake kit' to make one, and keep it somewhere else."}
	for _, k := range list {
		switch {
		case k.Saved != nil && k.Lacks == "":
			return api.KitReminder{State: api.KitSaved}
		case k.Lacks == "":
			out = api.KitReminder{State: api.KitUnsaved, Reminder: fmt.Sprintf("Recovery kit %s is not known to be saved. "+
				"Put it in a safe place and run 'strake kit saved %[1]s', or make another with 'strake kit'.", k.ID)}
		case k.Saved != nil:
			out = api.KitReminder{State: api.KitOutdated, Reminder: fmt.Sprintf(
				"The saved recovery kit is out of date: %s. Run 'strake kit' to make a new one.", k.Lacks)}
		}
	}
	return out
}

// Reminder returns the state of the recovery kits for status. It returns nil if this server issues no kits or
// cannot read their records.
func (h *Kits) Reminder(ctx context.Context) *api.KitReminder {
	if h.node.Config.Group != 0 || h.drives.Guard.ReadOnly() {
		return nil
	}
	list, err := h.list(ctx)
	if err != nil {
		return nil
	}
	r := remind(list)
	return &r
}

func (h *Kits) show(ctx context.Context, _ api.Empty) (out api.Kits, err error) {
	if out.Kits, err = h.list(ctx); err != nil {
		return out, err
	}
	r := remind(out.Kits)
	out.State, out.Reminder = r.State, r.Reminder
	out.Outlook, out.Complete, err = h.outlook(ctx, h.withMetadata())
	return out, err
}

// create issues a kit. If that fails, it removes the new wrapping from the keyring again.
func (h *Kits) create(ctx context.Context, _ api.Empty) (api.Kit, error) {
	if h.node.Config.Group != 0 {
		return api.Kit{}, fsapi.Errorf(fsapi.Invalid, "one recovery kit covers all metadata groups: ask the first group")
	}
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	if err := h.keys.master.checkChange(); err != nil {
		return api.Kit{}, err
	}
	displaced, err := h.confirmDisplaced(ctx)
	if err != nil {
		return api.Kit{}, err
	}
	key := keyring.NewRecoveryKey()
	audit.Note(ctx, func(e *audit.Event) { e.Resource = key.ID() })
	out, err := h.issue(ctx, key)
	if err != nil {
		undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		_ = h.remove(undo, key.ID()) // a leftover wrapping is harmless, since its key was never disclosed
		return api.Kit{}, fsapi.Wrap(fsapi.KindOf(err), err, "no recovery kit was made")
	}
	for _, id := range displaced { // only now, so that a failure leaves all kits valid
		note := fmt.Sprintf("Kit %s, which was not marked as saved, was revoked: a store has at most %d.", id, maxKits)
		if err := h.revokeEverywhere(ctx, id); err != nil {
			note = fmt.Sprintf("Kit %s may not be fully revoked: %s", id, problem.OneLine(err))
		}
		out.Notes = append(out.Notes, note)
	}
	return out, nil
}

// confirmDisplaced returns the kits that must make room for a new one, the oldest that were not saved, and confirms that.
func (h *Kits) confirmDisplaced(ctx context.Context) (ids []string, err error) {
	list, err := h.list(ctx)
	if err != nil || len(list) < maxKits {
		return nil, err
	}
	var losses []string
	for _, k := range list {
		if k.Saved == nil && len(list)-len(ids) >= maxKits {
			ids = append(ids, k.ID)
			losses = append(losses, fmt.Sprintf("A store has at most %d recovery kits. The new one replaces kit %s of %s, "+
				"which is not marked as saved: copies of that kit then no longer open the store.", maxKits, k.ID, k.Created.Format(time.DateOnly)))
		}
	}
	if len(list)-len(ids) >= maxKits {
		return nil, fsapi.Errorf(fsapi.Busy, "there are %d saved recovery kits, which is the most: revoke the oldest with 'strake kit remove %s'",
			len(list)-len(ids), list[0].ID)
	}
	return ids, rest.Confirm(ctx, losses...)
}

// issue wraps the master key with key, copies the keyrings and the metadata to the drives, and renders the kit.
func (h *Kits) issue(ctx context.Context, key keyring.RecoveryKey) (out api.Kit, err error) {
	k, rec, notes := h.assemble(ctx, key)
	if err := h.node.Keys.Wrap(ctx, key.KEK()); err != nil {
		return out, err
	}
	unlock := h.keys.master.lock()
	err = h.keys.master.sendAll(ctx)
	unlock()
	if err != nil {
		return out, fsapi.Errorf(fsapi.KindOf(err), "a metadata group did not take the key: try again when 'strake status' shows all groups (%w)", err)
	}
	if err := h.meta.PutSettingJSON(ctx, kitSetting+key.ID(), rec); err != nil {
		return out, err
	}
	holders, err := h.flushAndVerify(ctx, key.ID())
	if err != nil {
		return out, err
	}
	out = api.Kit{ID: key.ID(), FileName: k.FileName(), Notes: notes}
	if out.Outlook, out.Complete, err = h.outlook(ctx, holders); err != nil {
		return out, err
	}
	out.Text, err = k.Page(kit.About{Host: datadir.Hostname(), Created: h.node.Clock.Now(), Outlook: out.Outlook, Notes: notes})
	return out, err
}

// assemble collects the content of a kit. Bucket keys from the server's environment may grant access to more than
// the store's buckets, so they are included only for a caller on the local socket.
func (h *Kits) assemble(ctx context.Context, key keyring.RecoveryKey) (k *kit.Kit, rec *kitRecord, notes []string) {
	k = &kit.Kit{Store: h.node.Owner().Store, Key: key, Lease: h.node.Config.Engine.Lease, Cluster: leader.CountNodes(h.nodes.Table.Members()) > 1}
	rec = &kitRecord{Form: 1, Places: map[string]string{}}
	dirs := 0
	for _, p := range h.places() {
		if _, twice := rec.Places[p.Where]; twice || !p.remote && dirs == maxKitDirs {
			continue
		}
		withheld := !p.stored && p.Keys.SecretKey != "" && !rest.OnSocket(ctx)
		if withheld {
			p.Keys = api.BucketKeys{}
		}
		if p.LacksKeys() {
			notes = append(notes, keysNote(p.Where, withheld))
		}
		rec.Places[p.Where] = h.digest(p.Keys)
		if !p.remote {
			dirs++
		}
		if p.engine {
			k.Engine = p.Place
		} else {
			k.Drives = append(k.Drives, p.Place)
		}
	}
	return k, rec, notes
}

func keysNote(where string, withheld bool) string {
	bucket, _, _ := strings.Cut(where, "?")
	note := "The keys of " + bucket + " are not in this kit: the new machine needs them as the old one had them."
	if withheld {
		note += " A kit that is made on the server, with 'strake kit', has them."
	}
	return note
}

func errNoKit(id string) error {
	return fsapi.InField("id", fsapi.Errorf(fsapi.NotExist, "there is no recovery kit %q: 'strake kit list' shows them", id))
}

func (h *Kits) saved(ctx context.Context, req api.KitID) (api.Empty, error) {
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	id := strings.ToLower(req.ID)
	if !h.isValid(id) {
		return api.Empty{}, errNoKit(req.ID)
	}
	rec, err := h.record(ctx, id)
	if err != nil || rec.Saved != nil {
		return api.Empty{}, err
	}
	now := h.node.Clock.Now().UTC()
	rec.Form, rec.Saved = 1, &now
	return api.Empty{}, h.meta.PutSettingJSON(ctx, kitSetting+id, &rec)
}

func (h *Kits) revoke(ctx context.Context, req api.KitID) (out api.Warned, err error) {
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	id := strings.ToLower(req.ID)
	if !h.isValid(id) {
		return out, errNoKit(req.ID)
	}
	if err := h.keys.master.checkChange(); err != nil {
		return out, err
	}
	list, _ := h.list(ctx) // records that cannot be read must not keep a stolen kit valid
	if remind(list).State == api.KitSaved && remind(slices.DeleteFunc(list, func(k api.KitInfo) bool { return k.ID == id })).State != api.KitSaved {
		const loss = "No other up-to-date recovery kit is saved: if this machine is lost, the files come back only with the password. " +
			"'strake kit' makes a new kit."
		if err := rest.Confirm(ctx, loss); err != nil {
			return out, err
		}
	}
	return out, h.revokeEverywhere(ctx, id)
}

// revokeEverywhere removes a kit, and carries that to the drives and the further groups.
func (h *Kits) revokeEverywhere(ctx context.Context, id string) error {
	if err := h.remove(ctx, id); err != nil {
		return err
	}
	if err := h.keys.backups.Flush(ctx); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "kit %s is revoked, but still opens the keyring on drives that cannot be written now: %w", id, err)
	}
	defer h.keys.master.lock()()
	return h.keys.master.publish(ctx)
}

// remove takes a kit out of this group's keyring, if it is there.
func (h *Kits) remove(ctx context.Context, id string) error {
	if h.isValid(id) {
		keks, err := h.node.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
		if err != nil {
			return err
		}
		if err := h.node.Keys.Unwrap(ctx, keyring.RecoveryName(id), keks...); err != nil {
			return err
		}
	}
	return h.meta.DeleteSetting(ctx, kitSetting+id)
}

// setKey adds or removes a kit's key in the keyring of a further group. Only a leader of group 0 that runs a
// release before 0.23.0 calls it.
func (h *Kits) setKey(ctx context.Context, req api.KitKey) (_ api.Empty, err error) {
	var key keyring.RecoveryKey
	switch {
	case h.node.Config.Group == 0:
		return api.Empty{}, fsapi.Errorf(fsapi.Invalid, "this is the first metadata group: use 'strake kit'")
	case h.keys.master.shared():
		err = h.keys.master.checkChange()
	case len(req.Key) == 0:
		if err = h.remove(ctx, req.ID); err == nil {
			err = h.metadata.flush(ctx)
		}
	case len(req.Key) != len(key):
		err = fsapi.Errorf(fsapi.Invalid, "a recovery key has %d bytes", len(key))
	default:
		key = keyring.RecoveryKey(req.Key)
		if err = h.node.Keys.Wrap(ctx, key.KEK()); err == nil {
			_, err = h.flushAndVerify(ctx, key.ID())
		}
	}
	return api.Empty{}, err
}
