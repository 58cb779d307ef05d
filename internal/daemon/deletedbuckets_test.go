package daemon

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/age"
)

// TestDeletedBucketsExpire: the volume of a deleted bucket goes only when nothing in it could be restored any more.
func TestDeletedBucketsExpire(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	rest, token, now := r.s.restURL(), r.token("admin", "admin"), time.Now()
	name := func(bucket string) string { return fmt.Sprintf(".deleted-bucket-%d-%s", now.UnixMilli(), bucket) }
	post := func(path, format string, bucket string) {
		r.want(200, "", token, "POST", rest+"/v1/admin/"+path, fmt.Sprintf(format, name(bucket)))
	}
	all := []string{"empty", "file", "snapshot", "scheduled", "trash"}
	for _, bucket := range all {
		post("volumes", `{"name": %q}`, bucket)
	}
	post("snapshots", `{"volume": %q, "name": "kept"}`, "snapshot")
	post("snapshots/schedules", `{"volume": %q, "daily": 3}`, "scheduled")
	r.want(201, "", token, "PUT", rest+"/v1/files/a?volume="+name("file"), "x")
	r.want(201, "", token, "PUT", rest+"/v1/files/a?volume="+name("trash"), "x")
	r.want(204, "", token, "DELETE", rest+"/v1/files/a?volume="+name("trash"), "")
	for _, pass := range []struct {
		after time.Duration
		gone  []string
	}{{0, nil}, {48 * time.Hour, []string{"empty"}}, {96 * time.Hour, []string{"empty", "scheduled"}}} {
		r.must(r.s.stack.admin.Buckets.Reap(t.Context(), age.At(now.Add(pass.after))))
		for _, bucket := range all {
			if _, err := r.s.store.Volumes.Get(name(bucket)); (err != nil) != slices.Contains(pass.gone, bucket) {
				t.Errorf("after %v, %s: %v", pass.after, bucket, err)
			}
		}
	}
}
