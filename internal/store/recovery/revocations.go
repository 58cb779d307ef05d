package recovery

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/store/tokens"
)

// This file makes a revocation hold whichever history it was made in (D19).

// legacyLinks is the setting with the links of earlier releases.
const legacyLinks = "rest.shares"

// accessSettings are the prefixes of the settings that say who has access.
var accessSettings = []string{
	iam.RecordPrefix, // users, groups, passwords, access keys and policies, devices, shared folders
	tokens.Setting,   // bearer tokens
	"rest.link/", legacyLinks,
}

// credentialLists are those of them that hold many credentials, as a JSON list.
var credentialLists = []string{tokens.Setting, legacyLinks}

func isAccess(setting string) bool {
	return slices.ContainsFunc(accessSettings, func(prefix string) bool { return strings.HasPrefix(setting, prefix) })
}

// credential is an entry of such a list, with the JSON of each field.
type credential map[string]json.RawMessage

func (c credential) hash() string { return strings.Trim(string(c["hash"]), `"`) }

func readCredentials(ctx context.Context, m *meta.Store, setting string) (list []credential, err error) {
	_, err = m.SettingJSON(ctx, setting, "the setting "+setting, &list)
	return list, err
}

// credentialHashes identifies the entries of all credentialLists.
func credentialHashes(ctx context.Context, m *meta.Store) (hashes []string, err error) {
	for _, setting := range credentialLists {
		list, err := readCredentials(ctx, m, setting)
		if err != nil {
			return nil, err
		}
		for _, c := range list {
			hashes = append(hashes, c.hash())
		}
	}
	return hashes, nil
}

// revokeAsLater repeats what the batches after a gap have changed or deleted of the restored access settings. It adds no record,
// since that could depend on one from within the gap.
func (s *staged) revokeAsLater(ctx context.Context) error {
	if carried := s.ownSegments != nil; s.later == nil || carried { // the present ones may be newer still
		return nil
	}
	return s.later(ctx, func(b kv.Batch) error {
		for _, op := range b.Ops {
			name, isSetting := meta.SettingName(op.Key)
			if !isSetting || !isAccess(name) {
				continue
			}
			known, err := hasSetting(ctx, s.meta, name)
			if err != nil {
				return err
			}
			if !known {
				continue
			}
			if err := replayInto(ctx, s.engine)(kv.Batch{Ops: []kv.Op{op}}); err != nil {
				return err
			}
		}
		return nil
	})
}

// mergeAccess decides the access settings for which it is not enough to carry the present changes over, and returns their names.
func (u *undo) mergeAccess(ctx context.Context, s *staged) (decided map[string]bool, err error) {
	if u.last.KeptAccess { // the present ones include all changes of the other history
		return nil, u.copyAccess(ctx, s)
	}
	decided = map[string]bool{}
	for _, setting := range credentialLists {
		if err := u.mergeCredentials(ctx, s, setting); err != nil {
			return nil, err
		}
		decided[setting] = true
	}
	undecided := func(setting string) bool { return isAccess(setting) && !decided[setting] }
	err = meta.Carry{From: u.present.view, To: s.meta}.Conflicts(ctx, undecided, func(setting string, restored []byte) {
		var record struct{ Disabled bool }
		if revoked := len(restored) == 0 || json.Unmarshal(restored, &record) == nil && record.Disabled; revoked {
			decided[setting] = true
			return
		}
		s.Warnings = append(s.Warnings, fmt.Sprintf("%q was changed in both histories, and stays as it is now: check its rights", setting))
	})
	return decided, err
}

// mergeCredentials keeps the entries of a list that both histories have, and those that one has added since the last restore.
func (u *undo) mergeCredentials(ctx context.Context, s *staged, setting string) error {
	present, err := readCredentials(ctx, u.present.meta, setting)
	if err != nil {
		return err
	}
	restored, err := readCredentials(ctx, s.meta, setting)
	if err != nil || len(present)+len(restored) == 0 {
		return err
	}
	has := func(list []credential, c credential, field string) bool {
		return slices.ContainsFunc(list, func(o credential) bool { return c[field] != nil && bytes.Equal(o[field], c[field]) })
	}
	isNew := func(c credential) bool { return !slices.Contains(u.last.Credentials, c.hash()) }
	merged := slices.DeleteFunc(present, func(c credential) bool { return !isNew(c) && !has(restored, c, "hash") })
	for _, c := range restored {
		switch {
		case !isNew(c), has(merged, c, "hash"):
		case has(merged, c, "name"): // removing a token by its name would leave the other
			s.Warnings = append(s.Warnings, fmt.Sprintf("both histories have made a token named %s: only the present one stays valid", c["name"]))
		default:
			merged = append(merged, c)
		}
	}
	return s.meta.PutSettingJSON(ctx, setting, merged)
}

// copyAccess makes the access settings of s equal to the present ones.
func (u *undo) copyAccess(ctx context.Context, s *staged) error {
	names := map[string]bool{}
	for _, m := range []*meta.Store{s.meta, u.present.meta} {
		for _, prefix := range accessSettings {
			if err := m.Settings(ctx, prefix, func(name string, _ []byte) bool { names[name] = true; return true }); err != nil {
				return err
			}
		}
	}
	for name := range names {
		if err := copySetting(ctx, u.present.meta, s.meta, name); err != nil {
			return err
		}
	}
	return nil
}
