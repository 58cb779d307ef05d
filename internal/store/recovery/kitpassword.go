package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// ResetPassword handles a data directory that lacks only its password. It sets a new one, after Confirm, and
// keeps the metadata, which may be newer than the drives' copies. groups are the further metadata groups in the
// directory. If done is false and err nil, Restore is needed instead.
func (k *KitRecovery) ResetPassword(ctx context.Context, groups []uint32) (done bool, err error) {
	n := datadir.New(k.cfg, slog.New(slog.DiscardHandler))
	r := &kitRebuild{KitRecovery: k, run: &rebuild{Node: n}}
	hasLocalMetadata := k.engine() == nil && r.run.refuseMeta() != nil
	if !hasLocalMetadata {
		return false, nil
	}
	if r.mayHave(n.Dir.Voter()) || r.mayHave(n.Dir.Recovering()) {
		// A voter's metadata may be outdated, and that of an interrupted recovery incomplete.
		return false, nil
	}
	lock, err := n.Dir.Take(n.FS)
	if err != nil {
		return false, nil // Restore says why
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if !k.onlyKitOpens(ctx, &n) || !k.readServed(ctx, &n) {
		return false, nil
	}
	const risk = "The store is here, but its password is missing or wrong. " +
		"A new one will replace it; files and metadata stay as they are."
	if err := k.req.Confirm([]string{risk}); err != nil {
		return false, fsapi.Errorf(fsapi.Exist, "%s holds this store already, and nothing was changed: "+
			"start it with 'strake serve --password-file FILE', or add --yes to set a new password", n.Dir.Path)
	}
	k.begun = true
	password, err := n.GivenPassword()
	if err != nil {
		return false, err
	}
	generated := password == nil
	if generated {
		password = keyring.GeneratePassword()
	}
	for _, number := range groups { // before the first group, so that an interrupted run can be repeated
		if keys, err := keyring.OpenWith(ctx, n.FS, n.Dir.Group(number).Keyring(), k.master.KEK()); err == nil && keys.Close() == nil {
			continue // the server reseals it
		}
		if err := k.setPassword(ctx, n.FS, n.Dir.Group(number), password, generated); errors.Is(err, fsapi.Unauthorized) {
			k.req.Notify(fmt.Sprintf("metadata group %d is newer than the kit, and keeps the old password", number))
		} else if err != nil && !errors.Is(err, fsapi.NotExist) {
			return false, err
		}
	}
	if err := k.setPassword(ctx, n.FS, n.Dir, password, generated); err != nil {
		return false, err
	}
	k.announcePassword(&n)
	k.restored = true
	return true, nil
}

// onlyKitOpens reports whether the kit opens the keyring of a data directory, and a server would not. It sets k.master.
func (k *KitRecovery) onlyKitOpens(ctx context.Context, n *datadir.Node) bool {
	opens := func(keks ...keyring.KEK) bool {
		keys, err := keyring.OpenWith(ctx, n.FS, n.Dir.Keyring(), keks...)
		if err == nil {
			k.master = keys.Master()
		}
		return err == nil && keys.Close() == nil
	}
	keks, err := n.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	return err == nil && opens(k.kit.Key.KEK()) && !opens(keks...)
}

// readServed reports whether the metadata in a data directory opens and was used by a server. It sets k.mount.
func (k *KitRecovery) readServed(ctx context.Context, n *datadir.Node) bool {
	e, err := n.Pebble(ctx)
	if err != nil {
		return false
	}
	defer func() { _ = e.Close() }() // nothing was written
	m, err := meta.OpenReadOnly(ctx, e, meta.Options{})
	if err != nil {
		return false
	}
	k.mount = recordedMount(ctx, m)
	unserved, err := drives.Unserved(ctx, m)
	return err == nil && !unserved
}

// setPassword replaces the password of one keyring. A generated one goes into the file beside it.
func (k *KitRecovery) setPassword(ctx context.Context, fsys osfs.FS, at datadir.Layout, password []byte, generated bool) error {
	keys, err := keyring.OpenWith(ctx, fsys, at.Keyring(), k.kit.Key.KEK())
	if err != nil {
		return err
	}
	cost := keyring.DefaultParams
	if generated {
		cost = keyring.GeneratedParams()
		err = at.WritePassword(fsys, datadir.StoredPassword{Disk: fmt.Appendf(nil, "%s\n", password)})
	}
	if err == nil {
		err = keys.Wrap(ctx, keyring.Password(password, cost))
	}
	return errors.Join(err, keys.Close())
}

func (k *KitRecovery) announcePassword(n *datadir.Node) {
	if given, _ := n.GivenPassword(); given != nil { // it was read before
		k.req.Notify("the password that you gave is the store's from now on; the kit stays valid")
	} else {
		k.req.Notify("the store has a new password, in " + n.Dir.Password() + "; the kit stays valid")
	}
}
