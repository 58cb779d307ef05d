package move

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// servePlaces serves two volumes until the test ends. Both have the directory /d, with the same inode number.
func servePlaces(t *testing.T) (from, to side) {
	t.Helper()
	ctx, dir := t.Context(), t.TempDir()
	data, config := filepath.Join(dir, "data"), filepath.Join(dir, "strake.toml")
	if err := os.WriteFile(config, []byte("[rest]\nlisten = 'off'\n[s3]\nlisten = 'off'\n[webdav]\nlisten = 'off'\n[nfs]\nlisten = 'off'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.ServeUntilEnd(t, exec.Command(harness.Program(t), "serve", "--data", data, "--config", config))
	c := client.Dial("", "", data)
	from, to = side{c: c, volume: "from"}, side{c: c, volume: "to"}
	for _, p := range []side{from, to} {
		if err := do(ctx, p, apiv1.CreateVolume, api.VolumeCreate{Name: p.volume}); err != nil {
			t.Fatal(err)
		}
		resp, err := c.Do(ctx, http.MethodPost, "/v1/batch", map[string][]string{"volume": {p.volume}},
			http.Header{"Content-Type": {"application/json"}}, strings.NewReader(`{"ops":[{"op":"mkdir","path":"/d"}]}`))
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
	}
	return from, to
}

// TestCopySettings: the target of a move gets the source's current settings, and none of an earlier attempt.
func TestCopySettings(t *testing.T) {
	harness.Slow(t) // it builds the program
	ctx := t.Context()
	from, to := servePlaces(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	set := func(policy string, n int) {
		t.Helper()
		bytes := int64(n) << 20
		ok(errors.Join(
			do(ctx, from, apiv1.SetPolicy, api.PolicySet{Volume: from.volume, Path: "/d", Policy: policy}),
			do(ctx, from, apiv1.SetQuota, api.QuotaSet{Volume: from.volume, Path: "/d", Bytes: bytes}),
			do(ctx, from, apiv1.SetVolume, api.VolumeSet{Name: from.volume, QuotaBytes: &bytes}),
			do(ctx, from, apiv1.SetSchedule, api.ScheduleSet{Volume: from.volume, Daily: &n}),
		))
	}
	type settings struct {
		rules []api.ReplicationRule
		quota int64
		daily int
	}
	of := func(p side) settings {
		t.Helper()
		own, err := p.localState(ctx, false)
		ok(err)
		v, err := call(ctx, p, apiv1.ShowVolume, api.Named{Name: p.volume})
		ok(err)
		s, err := p.schedule(ctx)
		ok(err)
		return settings{own.Rules, v.QuotaBytes, *s.Daily}
	}
	has := func(when string, want settings) {
		t.Helper()
		if got := of(to); !reflect.DeepEqual(got, want) {
			t.Errorf("%s, the new place has %+v, want %+v", when, got, want)
		}
	}

	set("compression=zstd-9", 7)
	first := of(from)
	if len(first.rules) != 1 || first.quota != 7<<20 || first.daily != 7 {
		t.Fatalf("the old place has %+v", first)
	}
	to.fence = 2
	ok(to.copySettings(ctx, from, false))
	has("after the first attempt", first)

	set("compression=inherit", 0)
	to.fence = 1
	for _, check := range []bool{true, false} {
		if err := to.copySettings(ctx, from, check); !errors.Is(err, fsapi.Stale) {
			t.Errorf("an older attempt, with check %v: %v", check, err)
		}
	}
	has("after an older attempt", first)

	to.fence = 3
	ok(to.copySettings(ctx, from, false))
	has("after all was removed at the old place", settings{})
}

// A source may be deleted again, but not while the target is missing.
func TestVerifyUnlessDeleted(t *testing.T) {
	harness.Slow(t) // it builds the program
	ctx := t.Context()
	present, missing := servePlaces(t)
	if err := missing.delete(ctx); err != nil {
		t.Fatal(err)
	}
	if err := missing.verifyUnlessDeleted(ctx, present, "move"); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("without the target: %v, want NotExist", err)
	}
	if err := present.verifyUnlessDeleted(ctx, missing, "move"); err != nil {
		t.Errorf("without the source: %v", err)
	}
}
