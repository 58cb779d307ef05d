// Package billing counts a store's bucket requests and traffic by month, and estimates their cost (D26).
//
// It owns: the counters of a process, their monthly totals in the metadata, and how the configuration overrides list
// prices. It must not know what the requests are for. It starts no goroutine.
package billing

import (
	"net/url"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
)

// Meter counts the requests of one process to all buckets. A nil Meter counts nothing. Safe for concurrent use.
type Meter struct {
	storeURL string

	mu     sync.Mutex
	places map[string]*provider.Counts // by URL; guarded by mu
}

// NewMeter returns a Meter. storeURL is that of the bucket that holds the whole store, or "".
func NewMeter(storeURL string) *Meter {
	return &Meter{storeURL: storeURL, places: map[string]*provider.Counts{}}
}

// Counts returns the value of provider.Options.Counts for the object store at a URL.
func (m *Meter) Counts(where string) *provider.Counts {
	if m == nil {
		return &provider.Counts{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.places[where] == nil {
		m.places[where] = &provider.Counts{IsBackground: drive.IsBackground}
	}
	return m.places[where]
}

// totals returns the counts since NewMeter, by bucket.
func (m *Meter) totals() map[string]api.BucketCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string]api.BucketCounts{}
	for where, counts := range m.places {
		r, bucket := counts.Requests(), m.BucketOf(where)
		sum := all[bucket]
		sum.Add(api.BucketCounts{
			Puts: r.Puts, Gets: r.Gets, Heads: r.Heads, Lists: r.Lists, Deletes: r.Deletes,
			Uploaded: r.Sent, Downloaded: r.Read, BackgroundDownloaded: r.ReadInBackground,
		})
		all[bucket] = sum
	}
	return all
}

// BucketOf reduces a URL to the bucket that is billed for it. It drops the prefix, and all parameters that do
// not affect the price. A file:// directory counts as a bucket of its own, except for the subdirectories of a
// store and of its metadata groups.
func (m *Meter) BucketOf(where string) string {
	u, err := url.Parse(where)
	if err != nil {
		return "(malformed URL)"
	}
	if u.Scheme == "file" {
		dir, _, _ := strings.Cut(strings.TrimSuffix(u.Path, "/"), "/.strake/groups/")
		if store, err := url.Parse(m.storeURL); err == nil && store.Scheme == "file" {
			if top := strings.TrimSuffix(store.Path, "/"); strings.HasPrefix(dir, top+"/") {
				dir = top
			}
		}
		return "file://" + dir
	}
	var kept []string
	for _, name := range []string{"account", "class", "endpoint"} {
		if value := u.Query().Get(name); value != "" {
			kept = append(kept, name+"="+value)
		}
	}
	return strings.TrimSuffix(u.Scheme+"://"+u.Host+"?"+strings.Join(kept, "&"), "?")
}
