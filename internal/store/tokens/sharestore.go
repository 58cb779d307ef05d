package tokens

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// linkPrefix and a link's id name the setting that holds its record, as JSON.
	linkPrefix = "rest.link/"
	// legacySetting holds the links of earlier releases, as one JSON list. They stay there, where those releases find them.
	legacySetting = "rest.shares"
)

// shareStore keeps the records of links. Safe for concurrent use.
type shareStore struct {
	meta    Settings
	changed chan struct{} // signalled after each change

	changing sync.Mutex                     // held by change; readers do not wait for its writes
	list     atomic.Pointer[[]*shareRecord] // the oldest first; neither it nor a record is changed in place
	ids      atomic.Pointer[shareIDs]
}

// shareIDs indexes one state of shareStore.list.
type shareIDs struct {
	of      *[]*shareRecord
	records map[string]*shareRecord
}

// Load reads the links from the metadata. A follower calls it again after changes.
func (st *shareStore) Load(ctx context.Context) error {
	var list []*shareRecord
	if _, err := st.meta.SettingJSON(ctx, legacySetting, "the links to files", &list); err != nil {
		return err
	}
	for _, r := range list {
		r.legacy = true
	}
	var bad error
	err := st.meta.Settings(ctx, linkPrefix, func(name string, value []byte) bool {
		r := new(shareRecord)
		list, bad = append(list, r), fsapi.Wrap(fsapi.Corrupt, json.Unmarshal(value, r), "read "+name)
		return bad == nil
	})
	if err != nil {
		return err
	}
	if bad == nil {
		slices.SortStableFunc(list, func(a, b *shareRecord) int { return a.Created.Compare(b.Created) })
		st.list.Store(&list)
	}
	return bad
}

// all returns the links, which the caller must not modify.
func (st *shareStore) all() []*shareRecord { return *st.list.Load() }

// byID returns nil for an unknown id.
func (st *shareStore) byID(id string) *shareRecord {
	list, ids := st.list.Load(), st.ids.Load()
	if ids == nil || ids.of != list {
		ids = &shareIDs{list, make(map[string]*shareRecord, len(*list))}
		for _, r := range *list {
			ids.records[r.ID] = r
		}
		st.ids.Store(ids)
	}
	return ids.records[id]
}

// replace durably puts next in the place of old. One of them may be nil. REQUIRES changing.
func (st *shareStore) replace(ctx context.Context, old, next *shareRecord) (err error) {
	list := slices.Clone(st.all())
	switch i := slices.Index(list, old); {
	case old == nil:
		list = append(list, next)
	case next == nil:
		list = slices.Delete(list, i, i+1)
	default:
		list[i] = next
	}
	switch {
	case old != nil && old.legacy:
		err = st.meta.PutSettingJSON(ctx, legacySetting, slices.DeleteFunc(slices.Clone(list), func(r *shareRecord) bool { return !r.legacy }))
	case next == nil:
		err = st.meta.DeleteSetting(ctx, linkPrefix+old.ID)
	default:
		err = st.meta.PutSettingJSON(ctx, linkPrefix+next.ID, next)
	}
	if err == nil {
		st.list.Store(&list)
		chans.Wake(st.changed)
	}
	return err
}

// change calls fn with a copy of each picked link, and stores it. A nil fn deletes them. It returns their number.
func (st *shareStore) change(ctx context.Context, pick func(*shareRecord) bool, fn func(*shareRecord)) (n int, err error) {
	st.changing.Lock()
	defer st.changing.Unlock()
	for _, old := range st.all() {
		if !pick(old) {
			continue
		}
		var next *shareRecord
		if fn != nil {
			next = new(*old)
			fn(next)
		}
		if err := st.replace(ctx, old, next); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func hasID(id string) func(*shareRecord) bool {
	return func(r *shareRecord) bool { return r.ID == id }
}
