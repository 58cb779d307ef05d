package datadir

import (
	"errors"
	"log/slog"
	"os"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
)

// A group whose password has diverged is converted on a node that does not vote in group 0. It opens after a restart at
// each step, and through group 0's keyring after a change that it has missed.
func TestConvertGroupKeys(t *testing.T) {
	ctx, node, cfg := t.Context(), Layout{Path: t.TempDir()}, config.Default()
	cfg.Group, cfg.Data.Dir = 1, node.Group(1).Path
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	start := func() *Node { return new(New(cfg, slog.New(slog.DiscardHandler))) }
	restart := func(errs ...error) {
		t.Helper()
		_, err := start().Unlock(ctx)
		check(append(errs, err)...)
	}
	password := func(text string) keyring.KEK {
		return keyring.Password([]byte(text), keyring.Params{Passes: 1, MemoryKiB: 8, Lanes: 1})
	}
	n, agent := start(), new(KeyAgent)
	first, err := keyring.CreateInFormat(ctx, n.FS, Layout{Path: t.TempDir()}.Keyring(), keyring.Format15, password("shared"))
	check(err, n.Dir.WritePassword(n.FS, StoredPassword{Disk: []byte("own")}))
	group, err := keyring.CreateInFormat(ctx, n.FS, n.Dir.Keyring(), keyring.Format15, password("own"))
	check(err, first.ShareMaster())
	aside := n.Dir.Keyring() + ".found-1"
	check(os.WriteFile(aside, group.Bytes(), 0o600))

	restart(agent.Receive(ctx, n, SharedKeys{Master: first.Master(), Password: StoredPassword{Disk: []byte("shared")}}))
	_, err = group.Reseal(first.Master())
	restart(err)
	restart(agent.StorePassword(ctx, n))
	if _, err := keyring.OpenWith(ctx, n.FS, aside, password("shared")); err != nil || n.Dir.hasPassword() {
		t.Errorf("the group keeps its password, or a keyring that was set aside is lost: %v", err)
	}
	restart(agent.ForgetPassword(node)) // as when the node loses a vote in group 0

	check(first.Wrap(ctx, password("later")))
	restart(os.WriteFile(node.Keyring(), first.Bytes(), 0o600), node.WritePassword(n.FS, StoredPassword{Disk: []byte("later")}))

	check(n.FS.Remove(node.Keyring()), n.FS.Remove(n.Dir.Keyring()), agent.ForgetPassword(n.Dir))
	if node.hasPassword() {
		t.Error("a node without a vote keeps the password")
	}
}

func TestPasswordStaysIfGroupsCannotBeListed(t *testing.T) {
	l := Layout{Path: t.TempDir()}
	if err := errors.Join(l.WritePassword(l.FS(), StoredPassword{Disk: []byte("needed")}), os.Symlink(l.Groups(), l.Groups())); err != nil {
		t.Fatal(err)
	}
	if err := new(KeyAgent).ForgetPassword(l); err == nil || !l.hasPassword() {
		t.Errorf("error: %v; the password was kept: %t", err, l.hasPassword())
	}
}

// An unreadable marker must not make the data directory unprotected, or the next password would be written to the disk.
func TestUnreadableProtectionMarker(t *testing.T) {
	for _, suffix := range []string{"", ditto.Suffix} {
		l := Layout{Path: t.TempDir()}
		if err := os.Symlink(l.marker()+suffix, l.marker()+suffix); err != nil {
			t.Fatal(err)
		}
		if _, err := l.ReadPassword(l.FS()); !errors.Is(err, syscall.ELOOP) || l.Password() == l.diskPassword() {
			t.Errorf("protected%s: the password is in %s, and reading it gives %v", suffix, l.Password(), err)
		}
	}
}
