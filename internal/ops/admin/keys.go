package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
)

// keyAdmin manages the keyring and the data keys.
type keyAdmin struct {
	node     *datadir.Node
	meta     *meta.Store
	drives   *drives.Table
	upkeep   *upkeep.Upkeep
	volumes  *volumes.Table
	backups  *backup.Manager
	master   *MasterKey
	routes   *route.Table
	first    *client.Client // for leader.PassOn
	nodes    *leader.Nodes
	failover bool
}

// passwd rewraps the keyring with a new password. Unless the configuration supplies the password, it also updates
// the password file for the next start.
func (h *keyAdmin) passwd(ctx context.Context, req api.Passwd) (api.Empty, error) {
	if h.master.follows() {
		return leader.PassOn(ctx, h.first, apiv1.SetKeyringPassword, req)
	}
	defer h.master.lock()()
	if err := h.master.checkChange(); err != nil {
		return api.Empty{}, err
	}
	if req.New == "" {
		return api.Empty{}, fsapi.Errorf(fsapi.Invalid, "the new password is empty")
	}
	if err := checkProtectedLen(req.New); err != nil && h.node.Dir.Protected() {
		return api.Empty{}, err
	}
	old, fresh := []byte(req.Old), []byte(req.New)
	if h.repeatsPassword(req.New) {
		old = fresh
	}
	given, err := h.node.GivenPassword()
	if err != nil {
		return api.Empty{}, err
	}
	if given == nil {
		err = h.node.Keys.ChangePasswordFile(h.node.KeyFS, h.node.Dir.Password(), old, fresh, keyring.DefaultParams)
	} else {
		err = h.node.Keys.ChangePassword(old, fresh, keyring.DefaultParams)
	}
	if err != nil {
		return api.Empty{}, err
	}
	leader.ShareKeys(ctx, h.nodes)
	return api.Empty{}, errors.Join(h.backups.Flush(ctx), h.master.publish(ctx)) // the copies on the drives
}

// repeatsPassword reports whether a new password is the present one, on a store whose scripts may repeat a change for each
// metadata group: see leader.PassOn.
func (h *keyAdmin) repeatsPassword(password string) bool {
	return h.master.hasGroups() && h.node.Keys.HasPassword([]byte(password))
}

// minProtectedLen is the minimum length, in characters, of a password that must withstand offline guessing.
const minProtectedLen = 12

func checkProtectedLen(password string) error {
	if utf8.RuneCountInString(strings.TrimSpace(password)) < minProtectedLen {
		return fsapi.InField("new", fsapi.Errorf(fsapi.Invalid,
			"a thief can try passwords without limit: choose one of at least %d characters, such as five random words", minProtectedLen))
	}
	return nil
}

// protect sets a new password that the server and all voters keep only in memory, so that stolen disks cannot be
// decrypted. With req.Off, it stores the password on disk again.
func (h *keyAdmin) protect(ctx context.Context, req api.KeyProtect) (api.Empty, error) {
	if h.master.follows() {
		return leader.PassOn(ctx, h.first, apiv1.ProtectKeyring, req)
	}
	defer h.master.lock()()
	if err := h.master.checkChange(); err != nil {
		return api.Empty{}, err
	}
	n := h.node
	stored, err := n.Dir.ReadPassword(n.FS)
	given, errGiven := n.GivenPassword()
	switch {
	case err != nil || errGiven != nil:
		err = errors.Join(err, errGiven)
	case given != nil:
		err = fsapi.Errorf(fsapi.Invalid, "the server gets its password from --password-file, data.password_file or the environment: "+
			"put it into %s instead, restart the server without that setting, and try again", n.Dir.Password())
	case stored.Disk == nil && stored.Memory == nil:
		err = fsapi.Errorf(fsapi.Invalid, "the server keeps no password: 'strake key list' shows what opens its keyring")
	case req.Off && req.New != "":
		err = fsapi.Errorf(fsapi.Invalid, "ending the protection takes no new password: change it with 'strake key passwd'")
	case req.Off:
		if err = h.master.checkVoters(); err == nil { // a voter that missed it would stay locked
			err = n.Dir.WritePassword(n.FS, datadir.StoredPassword{Disk: stored.Memory})
		}
	default:
		if err = cmp.Or(checkProtectedLen(req.New), h.master.checkVoters()); err == nil {
			err = datadir.Protect(n, []byte(req.New))
		}
	}
	if err != nil {
		return api.Empty{}, err
	}
	leader.ShareKeys(ctx, h.nodes)
	if !req.Off {
		if err = h.backups.Flush(ctx); err == nil { // until then the drives' keyrings need the old password
			err = errors.Join(n.Dir.EraseDiskPassword(ctx, n.FS), h.master.checkVoters())
		}
	}
	if err != nil {
		err = fmt.Errorf("the new password is in use, but the old one may still open copies of the keyring: run the command again (%w)", err)
	}
	return api.Empty{}, errors.Join(err, h.master.publish(ctx))
}

// wrapKeys adds a wrapping of the master key, so that another password, key file or key service opens the
// keyring. A new password also replaces the obsolete password file, unless the configuration supplies the
// password.
func (h *keyAdmin) wrapKeys(ctx context.Context, req api.KeyWrap) (api.Empty, error) {
	if h.master.follows() {
		return leader.PassOn(ctx, h.first, apiv1.WrapKeyring, req)
	}
	defer h.master.lock()()
	if err := h.master.checkChange(); err != nil {
		return api.Empty{}, err
	}
	if req.Password != "" && req.Name != keyring.KindPassword.String() {
		return api.Empty{}, fsapi.Errorf(fsapi.Invalid, "a password was given, but %s is not a password", req.Name)
	}
	if req.Name == keyring.KindPassword.String() && h.hasWrapping(req.Name) && !h.repeatsPassword(req.Password) {
		return api.Empty{}, fsapi.Errorf(fsapi.Exist, "a password wraps the keyring already: change it with `strake key passwd`, which asks for the old one")
	}
	kek, err := h.node.FreshKEK(req.Name, req.Password)
	if err != nil {
		return api.Empty{}, err
	}
	if err := h.keepPassword(req); err != nil {
		return api.Empty{}, err
	}
	if err := h.node.Keys.Wrap(ctx, kek); err != nil {
		return api.Empty{}, err
	}
	leader.ShareKeys(ctx, h.nodes)
	return api.Empty{}, errors.Join(h.backups.Flush(ctx), h.master.publish(ctx))
}

func (h *keyAdmin) hasWrapping(name string) bool {
	return slices.ContainsFunc(h.node.Keys.Wrappings(), func(w keyring.Wrapping) bool { return w.Name == name })
}

// mayWrap reports whether 'strake key wrap' knows a name.
func (h *keyAdmin) mayWrap(name string) bool {
	return name == keyring.KindPassword.String() || name == keyring.KindFile.String() ||
		slices.ContainsFunc(h.node.Config.KMS, func(k config.KMS) bool { return k.Name == name })
}

// keepPassword puts a new password where the next start looks for it, unless
// the configuration gives one.
func (h *keyAdmin) keepPassword(req api.KeyWrap) error {
	given, err := h.node.GivenPassword()
	if err != nil || given != nil || req.Password == "" {
		return err
	}
	err = osfs.ReplaceFile(h.node.FS, h.node.Dir.Password(), []byte(req.Password+"\n"), 0o600)
	return fsapi.Wrap(fsapi.IO, err, "write "+h.node.Dir.Password())
}

func (h *keyAdmin) unwrapKeys(ctx context.Context, req api.Named) (api.Empty, error) {
	if h.master.follows() {
		return leader.PassOn(ctx, h.first, apiv1.UnwrapKeyring, req)
	}
	defer h.master.lock()()
	if err := h.master.checkChange(); err != nil {
		return api.Empty{}, err
	}
	if h.master.hasGroups() && !h.hasWrapping(req.Name) && h.mayWrap(req.Name) { // a repetition, and not a mistyped name
		return api.Empty{}, h.master.publish(ctx)
	}
	keks, err := h.node.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return api.Empty{}, err
	}
	if err := h.node.Keys.Unwrap(ctx, req.Name, keks...); err != nil {
		return api.Empty{}, err
	}
	if err := h.backups.Flush(ctx); err != nil || req.Name != keyring.KindPassword.String() {
		return api.Empty{}, errors.Join(err, h.master.publish(ctx))
	}
	if err := h.node.FS.Remove(h.node.Dir.Password()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return api.Empty{}, fsapi.Wrap(fsapi.IO, err, "remove the obsolete password file")
	}
	return api.Empty{}, errors.Join(h.node.Dir.Unprotect(h.node.FS), h.master.publish(ctx))
}

// rotateKey creates a data key, which new frames use at once, or drops unused old ones. Upkeep
// re-encrypts the existing data.
func (h *keyAdmin) rotateKey(ctx context.Context, req api.KeyRotate) (api.KeyRotated, error) {
	rec, err := h.volumes.Record(ctx, req.Volume)
	if err != nil {
		return api.KeyRotated{}, err
	}
	before := store.KeyVersions(h.node.Keys, rec.ID)
	if len(before) == 0 {
		return api.KeyRotated{}, fsapi.Errorf(fsapi.Invalid, "volume %s is not encrypted: it has no data key", rec.Name)
	}
	if req.Prune {
		err = h.pruneNow(ctx, rec.ID, req.SkipDelay)
	} else {
		err = h.newKey(ctx, rec.ID)
	}
	if err != nil {
		return api.KeyRotated{}, err
	}
	out := api.KeyRotated{Volume: rec.Name, Dropped: []uint32{}}
	after := store.KeyVersions(h.node.Keys, rec.ID)
	out.Version = uint32(after[len(after)-1])
	for _, v := range before {
		if v < after[0] {
			out.Dropped = append(out.Dropped, uint32(v))
		}
	}
	return out, nil
}

// newKey makes a new version of a volume's key current, and starts the re-encryption.
func (h *keyAdmin) newKey(ctx context.Context, vol fsapi.VolumeID) error {
	if err := h.confirmDownloads(ctx, vol); err != nil {
		return err
	}
	if _, err := h.node.Keys.NewVersion(vol); err != nil {
		return err
	}
	if err := h.backups.Flush(ctx); err != nil { // a drive's keyring must open what is written from now on
		return err
	}
	_, err := h.upkeep.Runner.Start(ctx, upkeep.JobReencrypt, []string{strconv.FormatUint(uint64(vol), 10)}, false)
	return err
}

// pruneNow finishes re-encryption and drops the old keys, or reports what still needs them.
func (h *keyAdmin) pruneNow(ctx context.Context, vol fsapi.VolumeID, now bool) error {
	if len(store.KeyVersions(h.node.Keys, vol)) < 2 {
		return nil
	}
	if v := h.volumes.ByID(vol); v != nil {
		if err := v.Local.Syncfs(ctx); err != nil {
			return err
		}
	}
	if now && h.failover {
		return errNotNow
	}
	if now {
		// Twice: the first re-encryption leaves dead segments behind.
		for range 2 {
			if err := h.upkeep.Reencrypt(ctx, true); err != nil {
				return err
			}
			if _, err := h.upkeep.GC(ctx, upkeep.GCOptions{SkipDelay: true}); err != nil {
				return err
			}
		}
	}
	if err := h.upkeep.Reencrypt(ctx, true); err != nil {
		return err
	}
	if len(store.KeyVersions(h.node.Keys, vol)) < 2 {
		return nil
	}
	c, err := h.upkeep.ReencryptProgress(ctx, vol)
	if err != nil {
		return err
	}
	return fsapi.Errorf(fsapi.Busy, "old keys are kept, as they are needed by: %s", c.Needed)
}

func (h *keyAdmin) listKeys(ctx context.Context, _ api.Empty) (api.Keys, error) {
	out := api.Keys{Keys: []api.Key{}, Wrappings: []api.Wrapping{}, Reencrypt: []api.Rekeying{}}
	dir := datadir.PasswordDir(h.node)
	if _, missing := h.node.FS.Stat(dir.Password()); dir.Protected() {
		out.Password = api.PasswordInMemory
	} else if missing == nil {
		out.Password = api.PasswordOnDisk
	}
	for _, w := range h.node.Keys.Wrappings() {
		one := api.Wrapping{ID: w.ID, Kind: w.Kind.String(), Name: w.Name, Provider: w.Provider, Key: w.Key, Created: w.Created}
		if w.RecoveryID() != "" {
			one.Kind, one.Provider = "kit", ""
		}
		out.Wrappings = append(out.Wrappings, one)
	}
	for _, v := range h.node.Keys.Volumes() {
		name := ""
		if o := h.volumes.ByID(v.ID); o != nil {
			name = o.Name()
		}
		for i, k := range v.Versions {
			out.Keys = append(out.Keys, api.Key{
				Volume: name, Version: uint32(k.Number), Cipher: v.Cipher.String(), Created: k.Created, Current: i == len(v.Versions)-1,
			})
		}
		if err := h.listRekeying(ctx, v, name, &out); err != nil {
			return out, err
		}
	}
	return out, nil
}

// listRekeying adds the progress of re-encryption for a volume that has old keys.
func (h *keyAdmin) listRekeying(ctx context.Context, v keyring.Volume, name string, out *api.Keys) error {
	if len(v.Versions) < 2 {
		return nil
	}
	c, err := h.upkeep.ReencryptProgress(ctx, v.ID)
	if err != nil {
		return err
	}
	to := v.Versions[len(v.Versions)-1].Number
	if c.To != to { // not begun
		c = upkeep.ReencryptCursor{Phase: upkeep.PhaseJournal}
	}
	out.Reencrypt = append(out.Reencrypt, api.Rekeying{
		Volume: name, To: uint32(to), Phase: string(c.Phase), Done: c.Done, Total: max(c.Total, c.Done), Moved: c.Moved, BlockedBy: c.Needed,
	})
	return nil
}
