package settings

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/core/units"
)

// The record is a random salt, then config.Shared as JSON, sealed with sealed.Cipher of the store key, the
// salt and recordInfo: a witness has the metadata, and must not learn the URLs of webhooks.
const (
	recordSetting = "config.shared"
	recordInfo    = "strake shared settings v1"
	saltLen       = 16
	maxRecord     = 48 << 10 // bytes of JSON
)

// Record is the shared settings in the metadata.
type Record struct {
	Meta *meta.Store
	Key  []byte // of the store
}

// Load reads the settings; none if there is no record. fsapi.Corrupt: it cannot be decoded.
func (r Record) Load(ctx context.Context) (config.Shared, error) {
	b, err := r.Meta.Setting(ctx, recordSetting)
	if errors.Is(err, fsapi.NotExist) {
		return config.Shared{}, nil
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "read the shared settings")
	}
	return unseal(r.Key, b)
}

// Save replaces the settings, and returns when that is durable.
func (r Record) Save(ctx context.Context, s config.Shared) error {
	if len(s) == 0 {
		return r.Meta.DeleteSetting(ctx, recordSetting)
	}
	b, err := seal(r.Key, s)
	if err != nil {
		return err
	}
	return r.Meta.PutSetting(ctx, recordSetting, b)
}

// CheckSize fails with fsapi.Invalid for settings that do not fit into the record.
func CheckSize(s config.Shared) error {
	_, err := encode(s)
	return err
}

func encode(s config.Shared) ([]byte, error) {
	plain, err := json.Marshal(s)
	if err == nil && len(plain) > maxRecord {
		err = fsapi.Errorf(fsapi.Invalid, "the shared settings would take %s, and may take %s: name networks instead of single clients, "+
			"or put long lists into the nodes' files",
			units.FormatSize(int64(len(plain))), units.FormatSize(maxRecord))
	}
	return plain, err
}

func seal(key []byte, s config.Shared) ([]byte, error) {
	plain, err := encode(s)
	if err != nil {
		return nil, err
	}
	salt := make([]byte, saltLen)
	rand.Read(salt)
	return sealed.Cipher(key, salt, recordInfo).Seal(salt, sealed.Nonce(0, true), plain, nil), nil
}

func unseal(key, b []byte) (s config.Shared, err error) {
	if len(b) >= saltLen {
		plain, err := sealed.Cipher(key, b[:saltLen], recordInfo).Open(nil, sealed.Nonce(0, true), b[saltLen:], nil)
		if err == nil && json.Unmarshal(plain, &s) == nil {
			return s, nil
		}
	}
	return nil, fsapi.Errorf(fsapi.Corrupt, "the record of the shared settings is damaged, or of a newer release")
}
