package drives

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

func FuzzOpenKeys(f *testing.F) {
	storeKey, keys := make([]byte, 32), api.BucketKeys{AccessKey: "id", SecretKey: "secret"}
	good := SealKeys(storeKey, keys)
	for _, seed := range []string{good, good[:len(good)-1], good[:33], "\x02" + good[1:], SealKeys([]byte("another store"), keys)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := OpenKeys(storeKey, meta.DriveRecord{Keys: text})
		if text != "" && !errors.Is(err, fsapi.Corrupt) && (got == nil || *got != keys) || text == good && err != nil {
			t.Errorf("%q gives %v, %v", text, got, err)
		}
	})
}

// Stored keys are tried before they count, outlast a restart, and owe nothing to the environment.
func TestStoredKeys(t *testing.T) {
	harness.Slow(t)
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_PROFILE", "missing") // loading the default configuration fails
	var keepsAll atomic.Bool
	endpoint := srv.Like(t, func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if keepsAll.Load() && (q.Method == http.MethodDelete || servers.DeletesMany(q)) {
			servers.Refuse(w, http.StatusForbidden, "AccessDenied", "no")
			return
		}
		next.ServeHTTP(w, q)
	})
	where, good := "s3://bucket/p?path-style=true&endpoint="+srv.Endpoint, api.BucketKeys{AccessKey: srv.AccessKey, SecretKey: srv.SecretKey}
	wrong := api.BucketKeys{AccessKey: good.AccessKey, SecretKey: "mistyped"}
	r := newClaimRig(t)
	works := func(n *rig) {
		t.Helper()
		d, err := n.show(t.Context(), "cloud")
		if sealed := n.Table.Get(n.Table.ByName("cloud")).Keys; err != nil || d.State != "online" || d.Error != "" || !d.StoredKeys || strings.Contains(sealed, good.SecretKey) {
			t.Errorf("%+v, %v", d, err)
		}
	}
	r.open(func(n *rig) {
		keepsAll.Store(true)
		for _, c := range []struct {
			where       string
			keys        api.BucketKeys
			field, text string
		}{
			{where, wrong, "secret_key", "refuses the secret key"},
			{where, api.BucketKeys{AccessKey: "nobody", SecretKey: "mistyped"}, "access_key", "does not know"},
			{where, api.BucketKeys{SecretKey: "mistyped"}, "access_key", "missing"},
			{strings.Replace(where, "bucket", "other", 1), good, "bucket", "no bucket"},
			{strings.Replace(where, srv.Endpoint, endpoint, 1), good, "access_key", "may not delete"},
			{t.TempDir(), good, "", "only a bucket"},
		} {
			_, err := n.Add(t.Context(), api.DriveAdd{Name: "cloud", Path: c.where, Keys: &c.keys})
			if !errors.Is(err, fsapi.Invalid) || fsapi.FieldOf(err) != c.field || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), c.keys.SecretKey) || n.Table.ByName("cloud") != 0 {
				t.Errorf("field %q: %v; want %q: %s", fsapi.FieldOf(err), err, c.field, c.text)
			}
		}
		_, err := n.Add(t.Context(), api.DriveAdd{Name: "cloud", Path: where, Keys: &good})
		r.must(err)
		if _, err := n.set(t.Context(), api.DriveSet{Name: "cloud", Keys: &wrong}); fsapi.FieldOf(err) != "secret_key" {
			t.Errorf("wrong new keys: %v", err)
		}
		works(n)
	})
	r.open(func(n *rig) {
		works(n)
		if _, err := n.set(t.Context(), api.DriveSet{Name: "cloud", Keys: &api.BucketKeys{}}); err == nil {
			t.Error("the drive opened without any keys")
		}
		works(n) // the only keys that open it are kept
		_, err := n.set(t.Context(), api.DriveSet{Name: "cloud", Keys: &good})
		r.must(err)
		works(n)
		id := n.Table.ByName("cloud")
		_, err = n.Forget(t.Context(), id)
		r.must(err)
		if _, err := n.o.Meta.Setting(t.Context(), "drive.keys."+id.String()); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("the keys of a removed drive: %v", err)
		}
	})
}
