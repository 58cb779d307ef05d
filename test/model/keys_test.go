//go:build linux

package model

import (
	"context"
	"errors"
	"net/http"
	"os"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

func (w *world) passwordFile() string { return w.root + "/password" }
func (w *world) kitFile() string      { return w.root + "/kit" }

// keepPassword updates the operator's copy of the password. Backups of data directories with another one are of no use any more.
func (w *world) keepPassword(password string) error {
	if password = strings.TrimSpace(password); password == w.secrets.password {
		return nil
	}
	for _, m := range w.nodes {
		delete(w.images, m.disk)
	}
	w.secrets.password = password
	return os.WriteFile(w.passwordFile(), []byte(password), 0o600)
}

// copyPassword keeps the password that a machine has generated, if the store has one.
func (w *world) copyPassword(m *machine) error {
	if w.keyFile != "" {
		return nil
	}
	password, err := os.ReadFile(m.data() + "/password")
	return errors.Join(err, w.keepPassword(string(password)))
}

func changePassword(w *world, _ step) error {
	if w.keyFile != "" {
		return errSkip
	}
	change := api.Passwd{Old: w.secrets.password, New: w.secrets.password + "x"}
	return errors.Join(post(w.front, "/v1/admin/keys/passwd", change), w.keepPassword(change.New))
}

// rotateKey makes a new data key. With "prune", a single server re-encrypts everything and destroys the old keys.
func rotateKey(w *world, s step) error {
	if err := post(w.front, "/v1/admin/keys/rotate", api.KeyRotate{Volume: w.volumeName}); err != nil || s.how != "prune" || w.kind == cluster {
		return err
	}
	if w.restored || w.crashed.Load() { // the old keys stay for the undo of a restore, and for what a crash left unrecorded
		if err := w.front.command("quarantine", "release", "--yes"); err != nil {
			return err
		}
	}
	if err := post(w.front, "/v1/admin/keys/rotate", api.KeyRotate{Volume: w.volumeName, Prune: true, SkipDelay: true}); err != nil {
		return err
	}
	return readBack(w)
}

// saveKit makes the one recovery kit of a story, which must stay valid whatever follows.
func saveKit(w *world, _ step) error {
	if w.hasKit {
		return nil
	}
	kit, err := client.Call[api.Kit](context.Background(), w.front.api, http.MethodPost, "/v1/admin/kits", api.Empty{})
	if err != nil {
		return err
	}
	w.hasKit = true
	return errors.Join(os.WriteFile(w.kitFile(), []byte(kit.Text), 0o600), post(w.front, "/v1/admin/kits/saved", api.KitID{ID: kit.ID}))
}
