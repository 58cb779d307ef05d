package webdav

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// recordPrefix, followed by the lock token, names the setting that stores a lock.
const recordPrefix = "webdav/lock/"

// lockRecord is the stored form of a lock. WebDAV clients never reclaim locks, so the server restores them
// after a restart or failover.
type lockRecord struct {
	Volume  string        `json:"volume"`
	Path    []byte        `json:"path"`
	Href    string        `json:"href"`
	Deep    bool          `json:"deep,omitempty"`
	Shared  bool          `json:"shared,omitempty"`
	Owner   string        `json:"owner,omitempty"` // XML
	Timeout time.Duration `json:"timeout_ns"`
	Expires time.Time     `json:"expires"`
	holder
}

// holder identifies the owner of a lock and its credential. Revoking the credential ends the lock (D24).
type holder struct {
	Who        string              `json:"who"`              // caller.name
	Name       string              `json:"name"`             // display name
	Key        string              `json:"key,omitempty"`    // id of the access key
	Origin     string              `json:"origin,omitempty"` // access.Grant.Origin; empty for an anonymous caller
	Conditions map[string][]string `json:"conditions,omitempty"`
}

// store durably writes l's record, or deletes it if l has been removed. Calls for one lock are serialized and
// read its latest state, so a slow refresh cannot bring back a removed lock.
func (t *lockTable) store(ctx context.Context, l *lock) error {
	if t.o.Records == nil {
		return nil
	}
	defer t.paths.Lock(l.token)()
	t.mu.Lock()
	r := lockRecord{
		Volume: l.key.volume, Path: []byte(l.key.path), Href: l.href, Deep: l.deep, Shared: l.shared,
		Timeout: l.timeout, Expires: l.expires, holder: l.holder,
	}
	l.stored = l.stored || !l.removed
	removed, stored, closed := l.removed, l.stored, t.closed
	t.mu.Unlock()
	switch {
	case closed:
		return fsapi.Errorf(fsapi.Closed, "the server is stopping")
	case !stored: // removed before it was ever stored
		return nil
	case removed:
		return t.o.Records.DeleteSetting(ctx, recordPrefix+l.token)
	}
	if l.owner != nil {
		var text strings.Builder
		if (&writer{w: &text}).tree(l.owner, nil); text.Len() <= maxStoredOwner {
			r.Owner = text.String()
		}
	}
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return t.o.Records.PutSetting(ctx, recordPrefix+l.token, value)
}

// maxStoredOwner bounds the owner element in a record, in bytes. A longer one is left out.
const maxStoredOwner = 4 << 10

// restore reloads the stored locks, and drops those that are no longer valid. Locks in local volumes are back
// in the lock service when it returns, before any client can compete for them. maintain acquires the others.
func (t *lockTable) restore(ctx context.Context) error {
	var list []*lock
	err := t.o.Records.Settings(ctx, recordPrefix, func(name string, value []byte) bool {
		var r lockRecord
		if json.Unmarshal(value, &r) != nil {
			r = lockRecord{} // counts as expired, and is deleted below
		}
		l := &lock{
			key: key{r.Volume, string(r.Path)}, token: strings.TrimPrefix(name, recordPrefix), href: r.Href, deep: r.Deep, shared: r.Shared,
			timeout: r.Timeout, expires: r.Expires, holder: r.holder, stored: true,
		}
		l.owner, _ = parseXML([]byte(r.Owner)) // nil if there is none
		list = append(list, l)
		return true
	})
	for _, l := range list {
		credential, err := t.credentialOf(&l.holder)
		l.principal = &access.Principal{Credential: credential, Conditions: l.Conditions}
		if err != nil || !t.o.Clock.Now().Before(l.expires) || t.add(l) != nil {
			l.removed = true
			_ = t.store(ctx, l) // after a failure, the next start deletes the record
			continue
		}
		if _, err := t.o.OpenLocal(l.principal, l.key.volume); err == nil {
			_ = t.lockFile(ctx, l.key, false)
		}
	}
	return err
}

func (t *lockTable) credentialOf(h *holder) (access.Credential, error) {
	switch {
	case h.Key != "":
		_, who, err := t.o.Users.Key(h.Key)
		if err != nil {
			return nil, err
		}
		return access.UserCredential(t.o.Users, who), nil
	case h.Origin == "": // anonymous; ByOrigin would map an empty origin to the administrator
		return access.UserCredential(t.o.Users, iam.Nobody()), nil
	}
	return t.o.ByOrigin(h.Origin)
}
