// Package membertest provides in-memory storage for a member.Table in tests.
//
// It must not know the content of the table.
package membertest

import (
	"context"
	"encoding/json"
	"sync"
)

// Records is a member.Records in memory. The zero value is empty. Safe for concurrent use.
type Records struct {
	m sync.Map // []byte by name
}

// SettingJSON implements member.Records.
func (r *Records) SettingJSON(_ context.Context, name, _ string, v any) (found bool, err error) {
	if b, ok := r.m.Load(name); ok {
		return true, json.Unmarshal(b.([]byte), v)
	}
	return false, nil
}

// PutSettingJSON implements member.Records.
func (r *Records) PutSettingJSON(_ context.Context, name string, v any) error {
	b, err := json.Marshal(v)
	r.m.Store(name, b)
	return err
}
