package s3

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// TestImportThroughWrongProxy gives a wrong answer to the first request of each kind, at the source and at the target.
func TestImportThroughWrongProxy(t *testing.T) {
	for name, answer := range servers.WrongAnswers() {
		inCI := slices.Contains([]string{"empty 200", "page 404", "static page", "xml 200"}, name)
		if name == "unknown error" || !inCI && !harness.Nightly() { // a run reports the server's own errors
			continue
		}
		t.Run(name, func(t *testing.T) {
			m := newMigration(t)
			m.from.versioning("Enabled")
			m.from.put("a/b", "old")
			m.from.put("a/b", "new")
			m.from.setTag("a/b", "v")
			var seen sync.Map
			filter := func(w http.ResponseWriter, r *http.Request) bool {
				kind := r.Host + r.Method + r.URL.Path + strings.Join(slices.Sorted(maps.Keys(r.URL.Query())), "&")
				if _, again := seen.LoadOrStore(kind, true); again || !strings.HasPrefix(r.URL.Path, "/box") {
					return false
				}
				answer(w, r, nil)
				return true
			}
			m.fromFilter.Store(&filter)
			m.toFilter.Store(&filter)
			m.run(s3migrate.Options{}, 0)
			m.equal()
		})
	}
}
