package recovery

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
)

// mountSetting holds a Mount as JSON. It is in the metadata because flags and the configuration file are lost
// with the machine.
const mountSetting = "recovery.mount"

// Mount is the mount that a server was last started with. Dir is "" if none is known.
type Mount struct {
	Dir        string `json:"dir"`
	Volume     string `json:"volume,omitempty"`
	Options    string `json:"options,omitempty"`
	AllowOther bool   `json:"allow_other,omitempty"`
}

// RecordMount stores a server's configured mount, if it has one, for KitRecovery.Mount.
func RecordMount(ctx context.Context, m *meta.Store, c *config.Fuse) error {
	now := Mount{Dir: c.Mount, Volume: c.Volume, Options: c.Options, AllowOther: c.AllowOther}
	if now.Dir == "" || now == recordedMount(ctx, m) {
		return nil
	}
	return m.PutSettingJSON(ctx, mountSetting, &now)
}

func recordedMount(ctx context.Context, m *meta.Store) (mount Mount) {
	if _, err := m.SettingJSON(ctx, mountSetting, "the record of the mount", &mount); err != nil {
		return Mount{} // it is only advice
	}
	return mount
}

// Mount returns the mount of the lost server. Call it after Restore or ResetPassword.
func (k *KitRecovery) Mount() Mount { return k.mount }
