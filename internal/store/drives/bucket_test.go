package drives

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// A schedule comes from the configuration or a command, outlasts a restart, and takes effect without
// reopening the drive, which would wait for its uploads.
func TestRateSchedule(t *testing.T) {
	harness.Slow(t)
	r := newClaimRig(t)
	has := func(n *rig, schedule, now string, piece int) {
		t.Helper()
		d, err := n.show(t.Context(), "nas")
		if got := n.Table.lines[r.id].Write.Piece(); err != nil || d.RateSchedule != schedule || !strings.HasPrefix(d.RateNow, now) || got != piece {
			t.Errorf("schedule %q, now %q, pieces of %d, %v; want %q, %q, %d", d.RateSchedule, d.RateNow, got, err, schedule, now, piece)
		}
	}
	set := func(n *rig, schedule string) error {
		_, err := n.set(t.Context(), api.DriveSet{Name: "nas", DriveSettings: api.DriveSettings{RateSchedule: &schedule}})
		return err
	}
	r.cfg.Drives[1].RateSchedule = "08:00,16KiB"
	r.open(func(n *rig) {
		has(n, "08:00,16KiB", "16KiB/s at ", 1024)
		open := n.Table.Get(r.id).Watch
		if err := set(n, "8 o'clock"); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("a bad schedule: %v", err)
		}
		r.must(set(n, "08:00,32KiB:off"))
		has(n, "08:00,32KiB:off", "writes 32KiB/s, reads no limit at ", 2048)
		if n.Table.Get(r.id).Watch != open {
			t.Error("the drive was reopened")
		}
	})
	r.open(func(n *rig) {
		has(n, "08:00,32KiB:off", "writes", 2048)
		r.must(set(n, ""))
	})
	r.open(func(n *rig) { has(n, "", "", 0) })
}

// A bucket that keeps what is deleted is a problem from its addition and after a restart, until it has a
// rule or refuses to tell.
func TestVersioningProblem(t *testing.T) {
	harness.Slow(t)
	srv := servers.S3(t)
	srv.Bucket(t, "bucket")
	t.Setenv("AWS_ACCESS_KEY_ID", srv.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", srv.SecretKey)
	var denied, expires atomic.Bool
	endpoint := srv.Like(t, func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		switch {
		case q.URL.Query().Has("versioning"):
			_, _ = io.WriteString(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
		case !q.URL.Query().Has("lifecycle"):
			next.ServeHTTP(w, q)
		case denied.Load():
			servers.Refuse(w, http.StatusForbidden, "AccessDenied", "no")
		case expires.Load():
			_, _ = io.WriteString(w, "<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Days>90</Days></Expiration></Rule></LifecycleConfiguration>")
		default:
			servers.Refuse(w, http.StatusNotFound, "NoSuchLifecycleConfiguration", "none")
		}
	})
	r := newClaimRig(t)
	warns := func(n *rig, want bool) {
		t.Helper()
		list, note := n.Problems(), n.Table.Versioning.Warning(n.Table.ByName("cloud"))
		if (len(list) == 1 && list[0].Kind == "bucket_keeps_deleted") != want || (note != "") != want {
			t.Errorf("%+v, %q; want a warning: %v", list, note, want)
		}
	}
	r.open(func(n *rig) {
		_, err := n.Add(t.Context(), api.DriveAdd{Name: "cloud", Path: "s3://bucket/p?region=us-east-1&path-style=true&endpoint=" + endpoint})
		r.must(err)
		warns(n, true)
	})
	r.open(func(n *rig) {
		n.Table.Versioning.check(t.Context())
		asked := n.Table.Requests()
		if n.Table.Versioning.check(t.Context()); n.Table.Requests() != asked {
			t.Error("the bucket was asked again at once")
		}
		warns(n, true)
		expires.Store(true)
		_, err := n.show(t.Context(), "cloud")
		if list := n.Problems(); err != nil || len(list) != 2 || list[0].Kind != "bucket_expires_objects" || list[0].Level != "critical" {
			t.Errorf("with a rule that deletes current objects: %+v, %v", list, err)
		}
		denied.Store(true)
		d, err := n.show(t.Context(), "cloud")
		if warns(n, false); err != nil || d.Errors != 0 {
			t.Errorf("%+v, %v", d, err)
		}
	})
}
