package s3

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	allInThreeDays      = "<Expiration><Days>3</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>"
	deletedForThreeDays = "<DelMarkerExpiration><Days>3</Days></DelMarkerExpiration>"
)

func keepNewest(n int) string {
	return fmt.Sprintf("<NoncurrentVersionExpiration><NewerNoncurrentVersions>%d</NewerNoncurrentVersions></NoncurrentVersionExpiration>", n)
}

func under(prefix string) string { return "<Filter><Prefix>" + prefix + "</Prefix></Filter>" }

// setRules puts a lifecycle. Each rule is the XML of its filter and actions.
func (r *rig) setRules(rules ...string) {
	r.t.Helper()
	const open = "<Rule><Status>Enabled</Status>"
	doc := "<LifecycleConfiguration>" + open + strings.Join(rules, "</Rule>"+open) + "</Rule></LifecycleConfiguration>"
	if status, text := r.asAdmin("PUT", "/box?lifecycle", doc); status != http.StatusOK {
		r.t.Fatal(text)
	}
}

// write gives a key versions, the oldest first; "-" is a delete marker.
func (r *rig) write(key, versions string) {
	for body := range strings.FieldsSeq(versions) {
		if body == "-" {
			r.drop(key, nil)
		} else {
			r.put(key, body)
		}
	}
}

func (r *rig) expireAfter(days time.Duration) {
	r.clock.SetOffset(days * 24 * time.Hour)
	applyLifecycles(r.t.Context(), r.door, nil)
	r.clock.SetOffset(0) // for signatures
}

// retain locks a file in the bucket, as other doors do.
func (r *volumeRig) retain(name string) {
	r.mounted(vfs.Op{Kind: vfs.OpXattr, Path: inBox(name), To: vfs.RetentionXattr, Data: []byte(policy.Retained{Hold: true}.String())})
}

func TestKeepNewestVersions(t *testing.T) {
	r := newVolumeRig(t)
	const former = "<NoncurrentVersionExpiration>%s<MaxNoncurrentVersions>2</MaxNoncurrentVersions></NoncurrentVersionExpiration>"
	r.setRules(under("more")+keepNewest(3), under("former")+fmt.Sprintf(former, ""), under("slow")+fmt.Sprintf(former, "<NoncurrentDays>3</NoncurrentDays>"), keepNewest(1))
	r.write("held", "1")
	r.retain("held")
	for _, key := range []string{"any", "more", "former", "slow", "held"} {
		r.write(key, "2 3 4 5 6")
	}
	r.write("deleted", "1 2 -")
	r.write("rewritten", "1 - 2")
	r.expireAfter(0)
	for key, want := range map[string]string{
		"any": "6 5", "more": "6 5 4 3", "former": "6 5 4", "slow": "6 5 4 3 2", "held": "6 5 1", "deleted": "- 2", "rewritten": "2 -",
	} {
		r.has(key, want)
	}
	r.expireAfter(5)
	r.has("slow", "6 5 4")
	if _, got := r.asAdmin("GET", "/box?lifecycle", ""); !strings.Contains(got, keepNewest(2)) {
		t.Errorf("the former name does not come back as the one that clients know: %s", got)
	}
}

func TestExpireAllVersions(t *testing.T) {
	r := newVolumeRig(t)
	r.setRules(under("all/")+allInThreeDays, under("marker/")+deletedForThreeDays, "<Filter>"+someTag+"</Filter>"+allInThreeDays)
	for _, dir := range []string{"all/", "marker/", "other/"} {
		r.write(dir+"live", "1 - 2")
		r.write(dir+"deleted", "1 2 -")
		r.write(dir+"held", "1 2")
		r.retain(dir + "held")
		r.write(dir+"held", "3")
	}
	r.write("marker/held", "-")
	r.write("all/only-marker", "-")
	r.write("tagged", "1 2")
	r.setTag("tagged", "v")
	r.write("was-tagged", "1")
	r.setTag("was-tagged", "v")
	r.write("was-tagged", "2")
	long := time.Now().AddDate(-1, 0, 0) // as after cp -p
	r.mounted(vfs.Op{Kind: vfs.OpSetattr, Path: "/box/all/live", Set: vfs.SetAttr{Mtime: &long}})
	r.expireAfter(2)
	r.has("all/live", "2 - 1")
	r.has("marker/deleted", "- 2 1")
	r.expireAfter(5)
	for key, want := range map[string]string{
		"all/live": "", "all/deleted": "- 2 1", "all/held": "3 2 1", "all/only-marker": "",
		"marker/live": "2 - 1", "marker/deleted": "", "marker/held": "- 3 2 1",
		"other/live": "2 - 1", "other/deleted": "- 2 1", "tagged": "", "was-tagged": "2 1",
	} {
		r.has(key, want)
	}
}

func TestExpireAllWithoutVersioning(t *testing.T) {
	r := newUnversionedRig(t)
	r.setRules(allInThreeDays)
	r.write("k", "1")
	long := time.Now().AddDate(-1, 0, 0) // as after cp -p
	r.mounted(vfs.Op{Kind: vfs.OpSetattr, Path: "/box/k", Set: vfs.SetAttr{Mtime: &long}})
	r.expireAfter(2)
	r.wantClass(2, "HEAD", "/box/k", "")
	r.expireAfter(5)
	r.has("k", "")
}

func TestExpireAllSkipsObjectLock(t *testing.T) {
	r := newVolumeRig(t)
	r.setRules(allInThreeDays, deletedForThreeDays)
	r.write("live", "1 2")
	r.write("deleted", "1 -")
	r.lockByDefault()
	r.expireAfter(5)
	r.has("live", "2 1")
	r.has("deleted", "- 1")
	if _, text := r.asAdmin("PUT", "/box?lifecycle", lifecycleOf(allInThreeDays)); !strings.Contains(text, "Object Lock") {
		t.Errorf("a rule that would do nothing gets %q", text)
	}
}

// A key that is written while its versions expire keeps those that are left.
func TestExpireAllWhileWritten(t *testing.T) {
	r := newVolumeRig(t)
	r.setRules(deletedForThreeDays)
	r.write("k", "1 2 3 -")
	r.once(func(op vfs.Op) bool { return op.Kind == vfs.OpDeleteVersion }, func() {
		r.clock.SetOffset(0)
		r.put("k", "new")
	})
	r.expireAfter(5)
	r.has("k", "new - 3 2")
}

// Release 0.13.0 deletes by these fields of a stored rule, and knows no others that delete.
func TestEarlierReleaseIgnoresMinIORules(t *testing.T) {
	r := newVolumeRig(t)
	r.setRules(keepNewest(1), allInThreeDays, deletedForThreeDays)
	text, err := r.local.Getxattr(t.Context(), fsapi.Root, r.mount.ino(""), vfs.BucketXattr)
	must(t, err)
	var stored struct{ Life []map[string]any }
	if must(t, json.Unmarshal(text, &stored)); len(stored.Life) != 3 {
		t.Fatalf("the settings are %s", text)
	}
	for _, rule := range stored.Life {
		for _, field := range []string{"days", "date", "markers", "old_days", "uploads"} {
			if rule[field] != nil {
				t.Errorf("%v has %s", rule, field)
			}
		}
	}
}
