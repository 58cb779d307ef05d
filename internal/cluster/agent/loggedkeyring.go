package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

// loggedKeyring is an osfs.FS that commits each new keyring to the Raft log before renaming it into place. This
// guarantees that the next leader finds every key that data was encrypted with. The log holds the same wrapped
// bytes as the file.
type loggedKeyring struct {
	osfs.FS
	ctx     context.Context
	path    string
	records *meta.Store
}

// The keyring is stored in metadata settings: a loggedHead under keyringSetting, and the content in parts named
// keyringSetting.HASH.INDEX.
const (
	keyringSetting = leader.KeyringSetting
	keyringPart    = 60 << 10 // bytes
)

// loggedHead is the JSON record that identifies the parts of the current keyring.
type loggedHead struct {
	Form  int    `json:"form"` // format version; always 1
	Hash  string `json:"hash"` // hexadecimal SHA-256 of the whole keyring
	Parts int    `json:"parts"`
}

// openLoggedKeyring brings both the logged keyring and the local file up to date. Later saves use the values of
// ctx, but not its cancellation. See currentKeyring for onlyVoter.
func openLoggedKeyring(ctx context.Context, n *datadir.Node, e kv.Engine, onlyVoter string) (*loggedKeyring, error) {
	m, err := meta.Open(ctx, e, meta.Options{Clock: n.Clock})
	if err != nil {
		return nil, err
	}
	k := &loggedKeyring{FS: n.FS, ctx: context.WithoutCancel(ctx), path: n.Dir.Keyring(), records: m}
	logged, err := k.load(ctx)
	there, rerr := osfs.ReadFile(n.FS, k.path)
	switch {
	case errors.Is(err, fsapi.NotExist) && rerr == nil: // the log has no keyring yet
		return k, k.save(there)
	case err != nil:
		return nil, err
	}
	current, err := currentKeyring(ctx, n, m, logged, there, onlyVoter)
	if err != nil {
		return nil, err
	}
	if err := k.save(current); err != nil || bytes.Equal(there, current) {
		return k, err
	}
	return k, fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, k.path, current, 0o600), "write "+k.path)
}

func partSetting(hash string, i int) string {
	return fmt.Sprintf("%s.%s.%d", keyringSetting, hash[:16], i)
}

func (k *loggedKeyring) head(ctx context.Context) (h loggedHead, err error) {
	b, err := k.records.Setting(ctx, keyringSetting)
	if err != nil {
		return h, err
	}
	if err := json.Unmarshal(b, &h); err != nil || h.Form != 1 || len(h.Hash) != 2*sha256.Size {
		return h, fsapi.Errorf(fsapi.Corrupt, "the record of the keyring is damaged, or of a newer release")
	}
	return h, nil
}

func (k *loggedKeyring) load(ctx context.Context) (data []byte, err error) {
	h, err := k.head(ctx)
	if err != nil {
		return nil, err
	}
	for i := range h.Parts {
		part, err := k.records.Setting(ctx, partSetting(h.Hash, i))
		if err != nil {
			return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the keyring")
		}
		data = append(data, part...)
	}
	if sum := sha256.Sum256(data); hex.EncodeToString(sum[:]) != h.Hash {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the keyring in the metadata is damaged")
	}
	return data, nil
}

// save replaces the logged keyring with data in one transaction.
func (k *loggedKeyring) save(data []byte) error {
	old, err := k.head(k.ctx)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	sum := sha256.Sum256(data)
	h := loggedHead{Form: 1, Hash: hex.EncodeToString(sum[:])}
	if h.Hash == old.Hash {
		return nil
	}
	settings := map[string][]byte{}
	for i := range old.Parts {
		settings[partSetting(old.Hash, i)] = nil
	}
	for part := range slices.Chunk(data, keyringPart) {
		settings[partSetting(h.Hash, h.Parts)] = part
		h.Parts++
	}
	if settings[keyringSetting], err = json.Marshal(&h); err != nil {
		return err
	}
	return k.records.ChangeSettings(k.ctx, settings)
}

// Rename implements osfs.FS.
func (k *loggedKeyring) Rename(from, to string) error {
	if to == k.path {
		data, err := osfs.ReadFile(k.FS, from)
		if err == nil {
			err = k.save(data)
		}
		if err != nil {
			return err
		}
	}
	return k.FS.Rename(from, to)
}
