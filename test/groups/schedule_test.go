package groups

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

func TestBucketFollowsScheduleAgain(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRigWith(t, exec.Command, strings.Replace(firstConfig, "[s3]\n", "[s3]\nnew_buckets = \"volumes\"\n", 1))
	c, _ := r.admin()
	r.run("volume", "create", "plain", "--group", "0")
	_, err := c.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: new("media")})
	r.ok(err)
	r.says("group 1", "volume", "show", "media")
	r.run("snapshot", "schedule", "set", "--daily", "5")
	r.run("snapshot", "schedule", "set", "--daily", "30", "--volume", "media")
	r.says("5 daily snapshots instead of 30", "snapshot", "schedule", "set", "--inherit", "--volume", "media")
	if out, err := r.try("snapshot", "schedule", "set", "--inherit"); err == nil || !strings.Contains(out, "only another volume") {
		t.Errorf("the default volume: %v\n%s", err, out)
	}
	r.run("snapshot", "schedule", "set", "--daily", "6")
	var all api.Schedules
	r.decode(&all, "snapshot", "schedule", "list")
	if s := all.Schedules; len(s) != 3 || s[0].Daily != 6 || s[1].Daily != 6 || s[2].Daily != 6 {
		t.Errorf("the schedules are %+v", s)
	}
}
