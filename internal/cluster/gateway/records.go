package gateway

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// records is a read-only copy of the leader's user and token settings, for packages iam and tokens. Safe for
// concurrent use.
type records struct {
	now atomic.Pointer[map[string][]byte]
}

var errCopy = fsapi.Errorf(fsapi.ReadOnly, "only the leader changes users and tokens")

// Settings implements iam.Records.
func (r *records) Settings(_ context.Context, prefix string, fn func(name string, value []byte) bool) error {
	for name, value := range *r.now.Load() {
		if strings.HasPrefix(name, prefix) && !fn(name, value) {
			break
		}
	}
	return nil
}

// PutSetting implements iam.Records.
func (*records) PutSetting(context.Context, string, []byte) error { return errCopy }

// DeleteSetting implements iam.Records.
func (*records) DeleteSetting(context.Context, string) error { return errCopy }

// SettingJSON implements tokens.Settings.
func (r *records) SettingJSON(_ context.Context, name, what string, v any) (found bool, err error) {
	value, found := (*r.now.Load())[name]
	if !found {
		return false, nil
	}
	return true, fsapi.Wrap(fsapi.Corrupt, json.Unmarshal(value, v), "read "+what)
}

// PutSettingJSON implements tokens.Settings.
func (*records) PutSettingJSON(context.Context, string, any) error { return errCopy }
