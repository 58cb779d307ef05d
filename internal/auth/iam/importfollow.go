package iam

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
)

// importMark records the digest of an item as it was imported. The next import compares it with both sides, to
// tell a local change, which it keeps, from a change at the source, which it applies.
type importMark struct {
	Source   string `json:"source,omitempty"` // Import.Source
	Digest   string `json:"digest"`
	Optional bool   `json:"optional,omitempty"` // Remarks.Optional
}

// followed returns the mark of an item, and whether the item tracks this import's source. An item that was
// imported without a source counts too. It may be from another server, so leftover disables it only after this
// source has supplied it once.
func (r *importRun) followed(kind, name string) (importMark, bool) {
	m, marked := r.t.state().importMarks[kind+"/"+name]
	return m, marked && r.Source != "" && (m.Source == r.Source || m.Source == "")
}

func (r *importRun) mark(ctx context.Context, kind, name string, m importMark) error {
	if r.DryRun || r.t.state().importMarks[kind+"/"+name] == m {
		return nil
	}
	return r.t.put(ctx, importMarkPrefix+kind+"/"+name, m)
}

// digest hashes the fields that an import sets. The hash is keyed, because they may include a secret.
func (r *importRun) digest(fields ...any) string {
	mac := hmac.New(sha256.New, r.t.storeKey)
	fmt.Fprintf(mac, "strake import mark v1 %q", fields)
	return fmt.Sprintf("%.16x", mac.Sum(nil))
}

func sortedCopy(names []string) []string { return slices.Sorted(slices.Values(names)) }

func (r *importRun) userDigest(u *User) string {
	return r.digest(sortedCopy(u.Policies), sortedCopy(u.Groups), fmt.Sprint(u.Disabled))
}

func (r *importRun) keyDigest(k *AccessKey, policy []byte) string {
	return r.digest(k.User, k.Secret, policy, fmt.Sprint(k.Disabled, k.Expires.Unix(), k.Expires.Nanosecond()))
}

// storedDigest returns the digest of an item in the table, or "" if it is missing or unusable.
func (r *importRun) storedDigest(kind, name string) string {
	now := r.t.state()
	if p := now.policies[name]; p != nil && kind == "policy" {
		return r.digest(p.text)
	}
	if g, ok := now.groups[name]; ok && kind == "group" {
		return r.digest(sortedCopy(g.Policies))
	}
	if u, ok := now.users[name]; ok && kind == "user" {
		return r.userDigest(&u)
	}
	if k, ok := now.keys[name]; ok && kind == "key" && k.belongsTo(now.users[k.User].Created) {
		if secret, err := k.unseal(r.t.storeKey); err == nil {
			return r.keyDigest(&AccessKey{User: k.User, Secret: secret, Disabled: k.Disabled, Expires: k.Expires}, k.Policy)
		}
	}
	return ""
}

// disable disables an imported user or one of their keys. It returns false for any other item.
func (r *importRun) disable(ctx context.Context, kind, name string) (did bool, err error) {
	now := r.t.state()
	u, k := now.users[name], now.keys[name]
	mark := now.importMarks[kind+"/"+name]
	untouched := mark.Digest == r.storedDigest(kind, name)
	switch {
	case kind == "user" && u.Imported:
		if !r.DryRun && !u.Disabled {
			u.Disabled = true
			err = r.t.putUser(ctx, u)
		}
	case kind == "key" && now.users[k.User].Imported:
		if !r.DryRun && !k.Disabled {
			k.Disabled = true
			if err = r.t.noteRevoked(ctx, k.User); err == nil {
				err = r.t.put(ctx, k.record(), k)
			}
		}
	default:
		return false, nil
	}
	if err == nil && untouched { // this must not look like a local change to the next import
		mark.Digest = r.storedDigest(kind, name)
		err = r.mark(ctx, kind, name, mark)
	}
	return true, err
}

// leftovers reports what earlier imports made and this one lacks, and disables the users and keys that the source has deleted.
func (r *importRun) leftovers(ctx context.Context) error {
	now := r.t.state()
	for _, u := range sorted(now.users) {
		if err := r.leftover(ctx, "user", u.Name, "user", u.Imported); err != nil {
			return err
		}
	}
	for _, k := range sorted(now.keys) {
		_, withUser := r.done[[2]string{"user", k.User}]
		if err := r.leftover(ctx, "key", k.ID, "access-key", withUser && now.users[k.User].Imported); err != nil {
			return err
		}
	}
	for _, g := range sorted(now.groups) {
		_, followed := r.followed("group", g.Name)
		if err := r.leftover(ctx, "group", g.Name, "group", followed && g.Imported); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(now.policies)) {
		_, followed := r.followed("policy", name)
		if err := r.leftover(ctx, "policy", name, "access-policy", followed); err != nil {
			return err
		}
	}
	return nil
}

// leftover handles one stored item for leftovers. command is the CLI command for its kind. An item that is not
// disabled is reported only if imported is true.
func (r *importRun) leftover(ctx context.Context, kind, name, command string, imported bool) (err error) {
	if _, ok := r.done[[2]string{kind, name}]; ok {
		return nil
	}
	disabled := false
	if mark, followed := r.followed(kind, name); followed && !mark.Optional && mark.Source != "" {
		disabled, err = r.disable(ctx, kind, name)
	}
	removal := fmt.Sprintf("'strake %s delete' removes it", command)
	if disabled {
		r.report = append(r.report, Outcome{kind, name, Disabled, []string{"it was deleted at the source: " + removal}})
	} else if imported {
		r.report = append(r.report, Outcome{kind, name, OnlyHere, []string{"it is not in this import, and stays: " + removal}})
	}
	return err
}
