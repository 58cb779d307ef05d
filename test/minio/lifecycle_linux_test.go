package minio

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/test/harness"
)

// rulesOf returns the lifecycle of a bucket as mc reads it.
func (w *world) rulesOf(bucket string) []map[string]any {
	var doc struct{ Rules []map[string]any }
	w.must(nil, json.Unmarshal([]byte(w.run("mc ilm rule export "+bucket)), &doc))
	return doc.Rules
}

// TestLifecycle migrates rules with each flag of mc, and sees Strake carry out those that are due.
func TestLifecycle(t *testing.T) {
	inOwnNetwork(t, func(t *testing.T) {
		w, _ := newWorld(t)
		tier := harness.Start(t, w.command("minio server --address 127.0.0.1:9001 tier"))
		w.must(nil, tier.Await(func() error { return status("http://127.0.0.1:9001/minio/health/cluster") }))
		w.Setenv("MC_HOST_tier", "http://root:root-secret@127.0.0.1:9001")
		w.run("mc admin user add old ann ann-secret", "mc admin policy attach old readwrite --user ann", "mc admin cluster iam export old",
			"mc mb tier/warm old/aging old/moving", "mc version enable old/aging",
			"mc ilm tier add minio old WARM --endpoint http://127.0.0.1:9001 --access-key root --secret-key root-secret --bucket warm")
		for i := range 4 {
			w.put("aging", "keep/k", fmt.Sprint(i))
		}
		const migrate = "strake migrate s3:// --alias old --iam old-iam-info.zip"
		w.says(migrate, "copied 4 versions") // before MinIO has a rule that deletes some

		imported := w.command("mc ilm rule import old/aging") // no flag makes this rule
		imported.Stdin = strings.NewReader(`{"Rules":[{"ID":"deleted","Status":"Enabled","DelMarkerExpiration":{"Days":2}}]}`)
		w.must(imported.Output())
		const move = "--transition-days 3 --transition-tier WARM --noncurrent-transition-days 2 --noncurrent-transition-tier WARM"
		for _, flags := range []string{
			"--prefix keep/ --noncurrent-expire-newer 1",
			"--noncurrent-expire-newer 5",
			"--prefix b/ --tags a=1&b=2 --noncurrent-expire-newer 1 --noncurrent-expire-days 3",
			"--prefix c/ --expire-days 5 --expire-all-object-versions",
			"--expire-delete-marker --noncurrent-expire-days 4",
			"--size-gt 1KiB --size-lt 1MiB --expire-days 9",
			"--prefix d/ --expire-days 30 " + move,
			move,
		} {
			w.run("mc ilm rule add old/aging " + flags)
		}
		w.run("mc ilm rule add old/moving " + move)
		want := w.rulesOf("old/aging")
		want = want[:len(want)-1]
		delete(want[len(want)-1], "Transition")
		delete(want[len(want)-1], "NoncurrentVersionTransition")
		for range 2 {
			w.says(migrate, "aging: its lifecycle is set without the transitions to WARM", "moving: its lifecycle", "0 failed")
		}
		if diff := cmp.Diff(want, w.rulesOf("ann/aging")); diff != "" {
			t.Errorf("(-MinIO +Strake):\n%s", diff)
		}

		w.must(nil, w.strake.Restart(w.command("strake serve"))) // it applies rules when it starts
		w.must(nil, w.strake.Await(func() error {
			l, err := w.now.ListObjectVersions(w.Context(), &s3.ListObjectVersionsInput{Bucket: aws.String("aging")})
			if err == nil && len(l.Versions) != 2 {
				err = fmt.Errorf("%d versions are left", len(l.Versions))
			}
			return err
		}))
		if got := w.run("mc cat ann/aging/keep/k"); got != "3" {
			t.Errorf("the current version is %q", got)
		}
	})
}
